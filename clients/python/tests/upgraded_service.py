"""A service that follows the documentation of 0.9.0, for `xtask/src/libraries/upgrade.rs`.

It runs on the library of that release and on this one, and speaks the line protocol of a driver.
"""

import json
import sys
import threading
from dataclasses import dataclass
from typing import Any

from queen_client import Client, Job, JobKind


@dataclass
class Work:
    n: int
    tenant: str = "acme"


plain = JobKind("plain", Work, queue="work", key=lambda it: it.tenant, result=int, result_ttl=3600)
index = JobKind("index", Work, queue="work", key=lambda it: it.tenant, debounce=lambda _: "page", delay=3600)
tick = JobKind("tick", Work, queue="work", key=lambda it: it.tenant)
output = threading.Lock()


def emit(event: str, **fields: Any) -> None:
    with output:
        print(json.dumps({"event": event, **fields}), flush=True)


def handle(work: Work, job: Job) -> Any:
    emit("start", n=work.n, id=job.transaction_id)
    return work.n


def obey(client: Client, command: dict[str, Any]) -> object:
    work = Work(command["job"], command.get("tenant", "acme"))
    if command["op"] == "enqueue":
        client.enqueue(plain, work, id=str(work.n), delay=command.get("delay"))
    elif command["op"] == "debounce":
        client.enqueue(index, work)
    elif command["op"] == "schedule":
        return client.schedule(tick, work, name="tick", cron="* * * * * *")
    else:
        return client.job(plain, str(work.n), key=work.tenant).result("app", timeout=60)
    return None


def main() -> None:
    with Client(json.loads(sys.argv[1])["urls"]) as client:
        worker = client.worker_for("app", [kind.handle(handle) for kind in (plain, index, tick)], concurrency=4)
        thread = threading.Thread(target=worker.run)
        thread.start()
        try:
            for line in sys.stdin:
                command = json.loads(line)
                emit("done", n=command["n"], value=obey(client, command))
        finally:
            worker.stop()
            thread.join()


if __name__ == "__main__":
    main()

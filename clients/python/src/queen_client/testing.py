"""For an application's tests: a job without a broker, and a real broker that the test starts."""

import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from importlib import metadata
from pathlib import Path
from typing import Any

from ._encoding import DEFAULT_PARTITION, encode
from ._job import Job
from ._message import Message, new_id

__all__ = ["Writes", "make_job", "running_broker", "writes_of"]

_START_TIMEOUT = 60


def make_job(
    data: object,
    *,
    queue: str = "test",
    partition: str = DEFAULT_PARTITION,
    attempt: int = 1,
    headers: Mapping[str, str] | None = None,
    transaction_id: str | None = None,
) -> Job:
    """A job to pass to a handler. Its `data` has been through JSON, as that of a delivered message has."""
    message = {"data": json.loads(encode(data)), "partition": partition, "headers": dict(headers or {})}
    identity = {"id": new_id(), "transactionId": transaction_id or new_id(), "offset": 0, "deliveryAttempt": attempt}
    return Job(queue, message | identity)


@dataclass(frozen=True, slots=True)
class Writes:
    """What would be committed with a job's ack. Keys and timers have the fields of the HTTP API."""

    pushes: list[Message]
    keys: list[dict[str, Any]]
    timers: list[dict[str, Any]]


def writes_of(job: Job) -> Writes:
    items = [json.loads(operation)["items"][0] for operation in job._operations]
    pushes = [Message(it["queue"], it["payload"], it["partition"], it.get("headers", {})) for it in items]
    return Writes(pushes, [json.loads(it) for it in job._kv], [json.loads(it) for it in job._timers])


@contextmanager
def running_broker(binary: str | None = None, **settings: str) -> Iterator[str]:
    """Starts a node on a free loopback port with an empty temporary directory, and yields its URL.

    The program is `binary`, else `QUEEN_BIN`, else `queen` in the path, else that of the broker's wheel.
    `settings` are environment variables.
    """
    name = binary or os.environ.get("QUEEN_BIN") or shutil.which("queen") or _program_of_wheel() or "queen"
    if (program := shutil.which(name)) is None:
        raise FileNotFoundError(f"cannot find the broker {name!r}: install it, or set QUEEN_BIN to its path")
    with tempfile.TemporaryDirectory(prefix="queen-") as directory:
        log, command = Path(directory, "log"), [os.path.abspath(program)]
        # The application's own variables, such as PORT, must not configure the node.
        own = {"PORT": "0", "QUEEN_BIND_ADDR": "127.0.0.1", "QUEEN_RAFT_DIR": f"{directory}/data"}
        own["QUEEN_RAFT_DISK_HIGH_PCT"] = "100"
        # The log has the port, whatever level the caller has chosen.
        variables = own | settings | {"RUST_LOG": f"{settings.get('RUST_LOG', 'info')},queen::start=info"}
        with log.open("wb") as output:
            node = subprocess.Popen(command, cwd=directory, env=variables, stdout=output, stderr=output)
        try:
            yield f"{'https' if settings.get('QUEEN_TLS_CERT_FILE') else 'http'}://{_wait_for_address(node, log)}"
        finally:
            node.kill()
            node.wait()


def _program_of_wheel() -> str | None:
    """The path does not have it if the virtual environment is not activated."""
    try:
        files = metadata.files("queen-broker") or []
    except metadata.PackageNotFoundError:
        return None
    return next((os.path.realpath(file.locate()) for file in files if file.name == "queen"), None)


def _wait_for_address(node: subprocess.Popen[bytes], log: Path) -> str:
    end = time.monotonic() + _START_TIMEOUT
    while node.poll() is None and time.monotonic() < end:
        if found := re.search(r"serving.{1,4}address.{1,3}(127\.0\.0\.1:\d+)\D", log.read_text(errors="replace")):
            return found[1]
        time.sleep(0.01)
    raise RuntimeError(f"the broker did not start:\n{log.read_text(errors='replace')[-2000:]}")

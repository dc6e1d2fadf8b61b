"""Threads that call an empty Celery task, and a worker for it, for `cargo xtask bench apps`.

Its argument is a JSON object, and so is the line that it prints. The worker imports this module.
"""

import itertools
import json
import os
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import Any

import psutil
from celery import Celery

BACKLOG_MAX = 200
HERE = Path(__file__).parent
LIBRARY = HERE.parents[1] / "clients/python"

if __name__ == "__main__":
    os.environ["BENCH_CASE"] = sys.argv[1]
given = json.loads(os.environ["BENCH_CASE"])
address = f"{given['host']}:{given['port']}"
is_queen = given["library"] == "queen"
if is_queen:
    # The import installs signal handlers, for which Redis must not pay.
    sys.path.insert(0, str(LIBRARY / "src"))
    import queen_client.celery  # noqa: F401

app = Celery("celery_jobs", broker=f"{'queen' if is_queen else 'redis'}://{address}")


@app.task
def handle(data: dict[str, Any]) -> None:
    # The callers count the bytes of the worker's standard output.
    os.write(1, b".")


class Load:
    def __init__(self) -> None:
        self.handled = 0
        self.is_running = threading.Event()
        self._backlog = threading.Semaphore(BACKLOG_MAX)
        self._numbers = itertools.count()

    def produce(self) -> None:
        while self._backlog.acquire():
            handle.delay({"n": next(self._numbers), "pad": os.urandom(110).hex()})

    def count(self, pipe: int) -> None:
        while marks := os.read(pipe, BACKLOG_MAX):
            self.handled += len(marks)
            self._backlog.release(len(marks))
            self.is_running.set()
            # Waking for each task would take CPU time from the measurement.
            time.sleep(0.01)

    def reading(self) -> tuple[int, float, float]:
        workers = psutil.Process().children(recursive=True)
        cpu = sum(it.user + it.system for it in map(psutil.Process.cpu_times, workers))
        return self.handled, time.monotonic(), time.process_time() + cpu


def finish(status: int) -> None:
    for process in psutil.Process().children(recursive=True):
        process.kill()
    # The threads never end.
    os._exit(status)


def fail(failure: threading.ExceptHookArgs) -> None:
    threading.__excepthook__(failure)
    finish(1)


def measure() -> None:
    if is_queen:
        apply = [given["binary"], "apply", LIBRARY / "examples/on_celery/queues.toml"]
        subprocess.run(apply, env={"QUEEN_URL": f"http://{address}"}, check=True)
    command = [sys.executable, "-m", "celery", "--quiet", "-A", "celery_jobs", "worker"]
    if given["case"].endswith("threads"):
        command += ["--pool", "threads", "--concurrency", str(given["callers"])]
    worker = subprocess.Popen(command, cwd=HERE, stdout=subprocess.PIPE)
    load = Load()
    threading.Thread(target=load.count, args=(worker.stdout.fileno(),)).start()
    # Celery's lazy initialization runs in one thread, and the warm-up begins with a ready worker.
    handle.delay({})
    while not load.is_running.wait(1):
        assert worker.poll() is None, "the worker did not start"
    for _ in range(given["callers"]):
        threading.Thread(target=load.produce).start()
    time.sleep(given["warmUp"])
    first = load.reading()
    time.sleep(given["seconds"])
    last = load.reading()
    assert worker.poll() is None, "the worker has exited"
    jobs, seconds, cpu = (after - before for before, after in zip(first, last, strict=True))
    result = {"rate": jobs / seconds, "cpuUs": cpu * 1e6 / jobs, "jobs": last[0]}
    print(json.dumps(result), flush=True)
    finish(0)


if __name__ == "__main__":
    # These would override the application's broker.
    for name in [name for name in os.environ if name.startswith(("CELERY_", "QUEEN_"))]:
        del os.environ[name]
    threading.excepthook = fail
    measurement = threading.Thread(target=measure)
    measurement.start()
    measurement.join()

"""For an application's tests: a job and a client without a broker, and a real broker that the test starts."""

import functools
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from importlib import metadata
from pathlib import Path
from typing import Any, Unpack, cast

from ._batch_writes import merged
from ._batches import PATH as BATCH_PATH
from ._blocking import _drive
from ._client import AsyncClient
from ._encoding import DEFAULT_PARTITION, encode
from ._endings import BatchCounts, Failure
from ._errors import Invalid
from ._job import CancelCause, Job
from ._message import Message, new_id
from ._options import ClientOptions
from ._recorded import EnqueuedJob, RecordedBatch, Recording
from ._sync import Client
from ._transport import Request, Response, Transport

__all__ = ["AsyncRecordingClient", "EnqueuedJob", "RecordedBatch", "RecordingClient", "Writes"]
__all__ += ["make_job", "running_broker", "writes_of"]

_START_TIMEOUT = 60


class _Checkpoints(list[Any]):
    """Takes the place of the worker's. The first is that of an earlier attempt."""

    run = staticmethod(_drive)

    async def save(self, job: Job, value: bytes) -> None:
        job.raise_if_cancelled()
        self.append(json.loads(value))

    async def last(self, job: Job) -> Any:
        return self[-1]


def make_job(
    data: object,
    *,
    queue: str = "test",
    partition: str = DEFAULT_PARTITION,
    attempt: int = 1,
    headers: Mapping[str, str] | None = None,
    transaction_id: str | None = None,
    checkpoint: object = None,
    cancelled: CancelCause | None = None,
    enqueued_at: datetime | None = None,
    failure: Failure | None = None,
    batch: BatchCounts | None = None,
    part_of: str | None = None,
) -> Job:
    """A job to pass to a handler. Its `data` has been through JSON, as that of a delivered message has.

    With `failure` it is a failure job, with `batch` a finishing job, and with any text as `part_of` a part.
    """
    message = {"data": json.loads(encode(data)), "partition": partition, "headers": dict(headers or {})}
    identity = {"id": new_id(), "transactionId": transaction_id or new_id(), "offset": 0, "deliveryAttempt": attempt}
    job = Job(queue, message | identity | {"createdAt": (enqueued_at or datetime.now(UTC)).isoformat()})
    job.failure, job.batch, job.part_of = failure, batch, part_of
    job._link = cast(Any, _Checkpoints([json.loads(encode(checkpoint))]))
    if cancelled:
        job._cancel(cancelled)
    return job


def _messages(operations: list[Any], timers: list[Any]) -> list[dict[str, Any]]:
    """The jobs, the pushed messages and the new timers of a request."""
    listed = [it for operation in operations for it in operation.get("jobs", operation.get("items", ()))]
    return listed + [timer for timer in timers if timer["op"] == "schedule"]


@dataclass(frozen=True, slots=True)
class Writes:
    """What would be committed with a job's ack or checkpoints. Keys and timers have the fields of the HTTP API."""

    pushes: list[Message]
    keys: list[dict[str, Any]]
    timers: list[dict[str, Any]]
    jobs: list[EnqueuedJob] = field(default_factory=list)
    progress: Any = None
    checkpoints: list[Any] = field(default_factory=list)
    batches: list[RecordedBatch] = field(default_factory=list)


def writes_of(job: Job) -> Writes:
    operations = [json.loads(it) for it in merged(job._operations)]
    items = [it["items"][0] for it in operations if it["type"] == "push"]
    pushes = [Message(it["queue"], it["payload"], it["partition"], it.get("headers", {})) for it in items]
    keys, timers = [json.loads(it) for it in job._kv], [json.loads(it) for it in job._timers]
    checkpoints = link[1:] if isinstance(link := cast(object, job._link), _Checkpoints) else []
    recording = Recording()
    for write in _messages(operations, timers):
        recording.add(write)
    progress = json.loads(job._progress or "null")
    return Writes(pushes, keys, timers, recording.jobs, progress, checkpoints, recording.batches)


class _Recorder(Transport):
    def __init__(self, recording: Recording, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._recording = recording

    async def send(self, request: Request[Any], *_: Any, **__: Any) -> Response[Any]:
        return Response(request.parse(self._answer(request)), 0, False)

    def _answer(self, request: Request[Any]) -> object:
        if request.path == BATCH_PATH:
            return self._recording.add(json.loads(request.body or "{}"))
        if request.path in (f"{BATCH_PATH}/read", f"{BATCH_PATH}/cancel"):
            return self._recording.read_batch(json.loads(request.body or "{}"), cancel=request.path.endswith("cancel"))
        is_write = request.path in ("/api/v1/push", "/api/v1/jobs/enqueue", "/api/v1/transaction")
        body = json.loads(request.body or "{}") if is_write else {}
        if not (writes := _messages(body.get("operations", [body]), body.get("timers", []))):
            raise Invalid(f"a recording client only records jobs, and {request.path} needs a broker")
        results = [self._recording.add(it) for it in writes]
        return results if "items" in body else {"success": True, "results": results, "jobs": results}


class _Recording:
    def __init__(self, **options: Unpack[ClientOptions]) -> None:
        client: Any = self
        cast(Any, super()).__init__("http://recording.invalid", **options)
        recording = Recording()
        self.enqueued: list[EnqueuedJob] = recording.jobs
        self.batches: list[RecordedBatch] = recording.batches
        client._settings.new_transport = functools.partial(_Recorder, recording)


class RecordingClient(_Recording, Client):
    """A `Client` that lists in `enqueued` the jobs that it would send. It neither deduplicates nor debounces.

    `batches` lists its batches. Each stores a part's ID once, can be counted and cancelled, and has no dead letters.
    """


class AsyncRecordingClient(_Recording, AsyncClient):
    """The same for an `AsyncClient`."""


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

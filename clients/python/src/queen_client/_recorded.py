"""The jobs and the batches that an application's test has recorded, read from the bodies of the HTTP API."""

from dataclasses import asdict, dataclass, field
from typing import Any

from ._endings import BatchCounts
from ._errors import NotFound
from ._kinds import Priority


@dataclass(frozen=True, slots=True)
class EnqueuedJob:
    """A job as a queue with the separator "/" would get it. `payload` is its JSON value, and times are in seconds.

    `partition` is None for an unordered job of a kind, because the broker chooses it.
    `part_of` is the ID of a part's batch. After `add_part`, it is the `part_of` that `make_job` was given.
    """

    kind: str | None
    queue: str
    key: str | None
    partition: str | None
    id: str | None
    payload: Any
    delay: float | None = None
    at: str | None = None
    cron: str | None = None
    unique: str | None = None
    priority: Priority = "normal"
    expiry: float | None = None
    on_failure: str | None = None
    part_of: str | None = None


def recorded(write: dict[str, Any]) -> EnqueuedJob:
    """Takes a job, a pushed message or a timer."""
    if "kind" in write:
        kind, key, partition = write["kind"], write.get("key"), write.get("partition")
        partition = f"{key}/{partition}" if key and partition else partition
        id = None if "schedule" in write else write.get("transactionId", write.get("idempotencyKey"))
    else:
        kind, partition = write.get("headers", {}).get("kind"), write["partition"]
        key = partition.partition("/")[0] if "/" in partition else None
        id = write.get("transactionId") or write.get("txn")
    return EnqueuedJob(
        kind=kind,
        queue=write["queue"],
        key=key,
        partition=partition,
        id=id,
        payload=write["payload"],
        delay=_seconds(write.get("delayMs")),
        at=write.get("deliverAt"),
        cron=write.get("cron"),
        unique=write.get("unique"),
        priority=write.get("priority", "normal"),
        expiry=_seconds(write.get("expiryMs")),
        on_failure=write.get("onFailure"),
        part_of=write.get("partOf"),
    )


@dataclass(slots=True)
class RecordedBatch:
    """A batch with its finishing `job`. No part runs, so a test sets `completed` and `failed` for `counts()`."""

    job: EnqueuedJob
    deadline: float | None = None
    parts: list[EnqueuedJob] = field(default_factory=list)
    sealed: bool = False
    cancelled: bool = False
    completed: int = 0
    failed: int = 0

    def _fields(self) -> dict[str, Any]:
        """As the broker would report it."""
        left = len(self.parts) - self.completed - self.failed
        pending = 0 if self.cancelled else left
        is_finished = self.sealed and not pending
        counts = BatchCounts(
            total=len(self.parts),
            pending=pending,
            completed=self.completed,
            failed=self.failed,
            cancelled=left - pending,
            state="finished" if is_finished else "sealed" if self.sealed else "open",
            reason="cancelled" if self.cancelled else "done" if is_finished else None,
        )
        return asdict(counts) | {"id": self.job.id, "queues": []}


class Recording:
    def __init__(self) -> None:
        self.jobs: list[EnqueuedJob] = []
        self.batches: list[RecordedBatch] = []

    def add(self, write: dict[str, Any]) -> dict[str, Any]:
        """Records a job, a pushed message or a timer, and returns what stands for the broker's result."""
        if "kind" not in write:
            self.jobs.append(recorded(write))
            return {"status": "queued", "offset": 0, "deliverAt": "9999-01-01T00:00:00Z"}
        job, name = recorded(write), write.get("schedule")
        key = f"{job.partition}/{name}" if name and job.partition else name
        place = {"transactionId": job.id or name, "partition": job.partition or ""}
        result = {"type": "enqueue", "status": "stored", "timerKey": key, **place}
        if "batch" in write:
            return result | self._add_to_batch(job, write)
        self.jobs.append(job)
        return result

    def read_batch(self, name: dict[str, Any], *, cancel: bool) -> dict[str, Any]:
        if (batch := self._find(name)) is None:
            raise NotFound(f"no batch with the ID {name['transactionId']!r} was recorded", code="batch_not_found")
        if cancel and batch._fields()["state"] != "finished":
            batch.sealed = batch.cancelled = True
        return batch._fields()

    def _add_to_batch(self, job: EnqueuedJob, write: dict[str, Any]) -> dict[str, Any]:
        if (batch := self._find(write)) is None:
            self.batches.append(batch := RecordedBatch(job, _seconds(write["batch"].get("deadlineMs"))))
        if batch.sealed:
            return {"status": "duplicate", "batch": batch._fields()}
        known = {_identity(it) for it in batch.parts}
        for part in (recorded(it | {"partOf": job.id}) for it in write["batch"]["parts"]):
            if _identity(part) not in known:
                known.add(_identity(part))
                batch.parts.append(part)
                self.jobs.append(part)
        batch.sealed = write["batch"]["seal"]
        return {"batch": batch._fields()}

    def _find(self, name: dict[str, Any]) -> RecordedBatch | None:
        wanted = name["queue"], name["kind"], name.get("key"), name["transactionId"]
        return next((it for it in self.batches if _identity(it.job) == wanted), None)


def _identity(job: EnqueuedJob) -> tuple[str | None, ...]:
    return job.queue, job.kind, job.key, job.id


def _seconds(milliseconds: int | None) -> float | None:
    return None if milliseconds is None else milliseconds / 1000

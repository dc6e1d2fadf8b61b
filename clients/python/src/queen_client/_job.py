"""What a handler receives, and the exceptions with which it chooses an outcome."""

import threading
from collections.abc import Sequence
from contextvars import ContextVar
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, Unpack

from . import _results
from ._batch_writes import BatchOptions, FinishingJob, PartOptions, draft_part
from ._decoding import decode, depth
from ._encoding import encode, milliseconds
from ._endings import BatchCounts, Failure
from ._errors import Full, Invalid, QueenError
from ._job_batch import JobBatch
from ._kinds import JobKind, P
from ._permits import Permit
from ._runtime import log
from ._transaction import Transaction, count_of_writes

if TYPE_CHECKING:
    from ._checkpoints import Checkpoints

CancelCause = Literal["cancelled", "stopped", "time_limit", "lease_lost"]

_DELAY_MS_MAX = 2**32 - 1
_UNKNOWN_KIND_DELAY = 5
_PROGRESS_BYTES_MAX = 4096
_CHECKPOINT_BYTES_MAX = 65_536
# No setting of the broker allows a larger KV value.
_VALUE_BYTES_MAX = 16 << 20
# How deep the broker lets the JSON of a KV write nest.
_WRITE_DEPTH_MAX = 125

# The broker refuses a progress or a checkpoint with these after the job has ended.
ENDED_CODES = ("rejected_ack", "job_cancelled")
UNSTORABLE = "the handler has succeeded, but its result cannot be stored"

# The job whose handler this thread or task runs. Each handler has a context of its own.
RUNNING: ContextVar["Job | None"] = ContextVar("job", default=None)


class Retry(Exception):
    """Delivers the message again after `delay` seconds. It does not count towards the queue's `retryLimit`.

    With `whole_key`, every partition that has the message's key waits.
    `raise Retry(...) from error` stores that error as the job's last error. Do that in an outage: only a retry
    with an error holds back the backlog of an unordered partition.
    """

    def __init__(self, delay: float, *, whole_key: bool = False) -> None:
        if milliseconds("delay", delay) > _DELAY_MS_MAX:
            raise Invalid(f"delay must be at most {_DELAY_MS_MAX // 1000} seconds, not {delay!r}")
        super().__init__(delay)
        self.delay = delay
        self.whole_key = whole_key


class SplitBatch(Retry):
    """Returns a failed batch, whose messages are then tried one at a time."""

    def __init__(self, error: BaseException) -> None:
        super().__init__(0)
        self.__cause__ = error


class WaitForRoom(Retry):
    """The retry of a job that a cap, a quota or a lock has refused. It does not count towards `maxDeliveries`."""

    def __init__(self, delay: float, refusal: str) -> None:
        super().__init__(delay)
        self.refusal = refusal


class UnknownKind(Retry):
    """Returns a job for which the worker has no handler. It uses no attempt."""

    def __init__(self, kind: str) -> None:
        super().__init__(_UNKNOWN_KIND_DELAY)
        self.kind = kind


class DeadLetter(Exception):
    """Makes the message a dead letter at once."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class Cancelled(Exception):
    """The job's lease is ending or has ended, it has reached its time limit, or its message was cancelled."""


class TimeLimitExceeded(Exception):
    """The failure of a job that has run for longer than the `time_limit` of its kind or its worker."""


class Job(Transaction):
    """A delivered message. The writes that are added to it are committed with its ack, if the handler returns."""

    # The rest of the batch that begins with this job.
    _followers: Sequence["Job"] = ()
    # The locks that guard it, and that its handler has released (rule L2).
    _releases: Sequence[Permit] = ()
    # The worker sets these.
    _group = ""
    _partition_id = ""
    _is_unordered = False
    # Its offset, if its lease has other jobs of its line, each in a claim of its own (rule W34).
    _separate_offset: int | None = None
    _link: "Checkpoints | None" = None
    # The newest progress, the last that was sent, and when the next may be.
    _progress = _sent_progress = b""
    _progress_at = 0.0
    # Set while a checkpoint has no known outcome. The job then cannot succeed.
    _doubt: QueenError | None = None
    # Why a cap has refused its latest checkpoint, if one has.
    _no_room: Full | None = None
    # The size of the KV value that has its result, if that is stored. It is the last of its KV writes.
    _result_bytes = 0
    cancel_cause: CancelCause | None = None
    failure: Failure | None = None
    """In a job of an `on_failure` kind: how the original job has failed."""
    batch: BatchCounts | None = None
    """In the finishing job of a batch: how its parts have ended."""

    def __init__(self, queue: str, message: Any) -> None:
        super().__init__()
        self.queue = queue
        self.data: Any = message["data"]
        self.partition: str = message["partition"]
        self.transaction_id: str = message["transactionId"]
        self.message_id: str = message.get("id", "")
        self.offset: int = message["offset"]
        self.attempt: int = message["deliveryAttempt"]
        self.headers: dict[str, str] = message.get("headers") or {}
        # In a part of a batch: the broker's own name for that batch.
        self.part_of: str | None = message.get("partOf")
        self._enqueued_at: str = message.get("enqueuedAt") or message.get("createdAt", "")
        self._is_cancelled = False
        if "failure" in message:
            self.failure = Failure._parse(message["failure"])
        if "batch" in message:
            self.batch = BatchCounts._parse(message["batch"])

    @property
    def kind(self) -> str | None:
        return self.headers.get("kind")

    @property
    def enqueued_at(self) -> datetime:
        """When the broker received the job. For a delayed job, that is before its delay."""
        return datetime.fromisoformat(self._enqueued_at)

    def add_part(self, kind: JobKind[P, Any], payload: P, **options: Unpack[PartOptions]) -> str:
        """Like `enqueue`, but the new job becomes a part of the batch that this job is a part of."""
        if self.part_of is None:
            raise Invalid(f"{self} is not a part of a batch: use enqueue, or open_batch for a new batch")
        draft = draft_part(self._hooks, kind, payload, options)
        return self._enqueue(kind, draft, partOf=self.part_of, consumerGroup=kind.group)

    def open_batch(self, kind: JobKind[P, Any], payload: P, **options: Unpack[BatchOptions]) -> JobBatch:
        """Like `client.batch`, but the parts and the seal are committed with the next checkpoint or the ack.

        If the batch is sealed already, the broker skips them, and commits the job's other writes.
        """
        job = FinishingJob(self._hooks, kind, payload, options)
        self._add(self._enqueued, (kind, job.address))
        return JobBatch(self, job)

    def progress(self, value: object) -> None:
        """Shows a value of up to 4 KiB in the job's lookup. It does not wait, and a failure is only logged."""
        self._linked()
        try:
            self._progress = self._encoded(value, _PROGRESS_BYTES_MAX)
        except Invalid as error:
            log.warning("cannot write the progress of %r: %s", self, error)

    def checkpoint(self, value: object) -> None:
        """Commits the job's writes so far, with a value of up to 64 KiB for the next attempt's `last_checkpoint`.

        If a cap refuses those writes, it raises `Full`. A job that fails with that waits for room, and uses no attempt.
        """
        self._linked().run(self._linked().save(self, self._encoded(value, _CHECKPOINT_BYTES_MAX)))

    async def checkpoint_async(self, value: object) -> None:
        """`checkpoint` for the handlers of an `AsyncClient`."""
        await self._linked().save(self, self._encoded(value, _CHECKPOINT_BYTES_MAX))

    def last_checkpoint(self) -> Any:
        """Reads the JSON value of the job's latest checkpoint in this group, or None."""
        return self._linked().run(self._linked().last(self))

    async def last_checkpoint_async(self) -> Any:
        return await self._linked().last(self)

    def _linked(self) -> "Checkpoints":
        if self._link is None:
            raise Invalid("the jobs of a batch worker have no progress or checkpoints: use a worker for single jobs")
        return self._link

    def _encoded(self, value: object, limit: int) -> bytes:
        if value is None or len(encoded := self._hooks.encode(value)) > limit:
            raise Invalid(f"the value must not be None, and can have at most {limit} bytes of JSON")
        return encoded

    def _put_result(self, json: bytes, ttl: int) -> None:
        key, value = _results.key(self._group, self.message_id), b'{"value":%s}' % json
        write = encode({"op": "put", "ns": _results.NAMESPACE, "key": key, "ttlSeconds": ttl})
        self._add(self._kv, b'%s,"value":%s}' % (write[:-1], value))
        self._result_bytes = len(value)

    def _is_result_refused(self, error: QueenError) -> bool:
        """Whether the refusal of the job's commit proves that its result can never be stored."""
        if not (self._result_bytes and isinstance(error, Invalid)):
            return False
        if error.code == "kv_value_too_large":
            # If any value is above the limit, the largest is.
            others = (decode(write.decode()).get("value") for write in self._kv[:-1] if len(write) > self._result_bytes)
            return all(len(encode(value)) <= self._result_bytes for value in others)
        if error.status == 413:
            return count_of_writes(self) == 1 or self._result_bytes > _VALUE_BYTES_MAX
        return error.status == 400 and depth(self._kv[-1].decode()) > _WRITE_DEPTH_MAX

    def _has_failed_for_room(self, outcome: BaseException | None) -> bool:
        """Whether the handler has raised the refusal of its checkpoint, or an error that wraps it."""
        if self._no_room is None or isinstance(outcome, Retry | DeadLetter):
            return False
        stack, seen = [outcome], set()
        while stack:
            if (error := stack.pop()) is not None and id(error) not in seen:
                seen.add(id(error))
                stack += [error.__cause__, error.__context__]
                stack += error.exceptions if isinstance(error, BaseExceptionGroup) else ()
        return id(self._no_room) in seen

    def _note(self, lease_id: str, field: bytes) -> bytes:
        """The `job` of a transaction with this progress or checkpoint."""
        return b"%s,%s}" % (encode(self._address() | {"leaseId": lease_id})[:-1], field)

    def _address(self) -> dict[str, object]:
        return {"queue": self.queue, "partition": self.partition, "consumerGroup": self._group, "offset": self.offset}

    @property
    def cancelled(self) -> threading.Event:
        """Set when the handler must stop, and `cancel_cause` says why. An async handler's task is cancelled as well."""
        # Created on demand, because that takes longer than the rest of a job.
        event: threading.Event = vars(self).get("_event") or vars(self).setdefault("_event", threading.Event())
        if self._is_cancelled:
            event.set()
        return event

    @cancelled.setter
    def cancelled(self, event: threading.Event) -> None:
        vars(self)["_event"] = event

    def raise_if_cancelled(self) -> None:
        """Ends a cancelled handler."""
        if self.cancelled.is_set():
            raise Cancelled(f"{self} was cancelled")

    def _cancel(self, cause: CancelCause) -> None:
        self.cancel_cause = self.cancel_cause or cause
        self._is_cancelled = True
        self.cancelled.set()
        for follower in self._followers:
            follower._cancel(cause)

    def _lead(self, followers: Sequence["Job"]) -> None:
        """The jobs of a batch share one list of writes, which keeps the order of the handler's calls."""
        self._followers = followers
        for job in followers:
            job._operations, job._kv, job._timers = self._operations, self._kv, self._timers
            job._permits, job._enqueued = self._permits, self._enqueued

    def _defer_release(self, permit: Permit) -> bool:
        """Returns whether the worker will release the lock, because the job's commit needs it."""
        if self._is_closed or not any(permit in job._guards for job in (self, *self._followers)):
            return False
        self._releases = (*self._releases, permit)
        return True

    def _is_guarded(self) -> bool:
        return not self._is_closed and any(job._guards for job in (self, *self._followers))

    def _close(self) -> None:
        self._is_closed = True
        for follower in self._followers:
            follower._is_closed = True

    def __repr__(self) -> str:
        job = f"{self.kind} {self.transaction_id!r}" if self.kind else repr(self.transaction_id)
        key, _, last = self.partition.rpartition("/")
        place = f" partition {self.partition!r},"
        if self.kind and last.startswith("spread-"):
            place = f" customer {key!r}," if key else ""
        return f"<Job {job} of {self.queue!r},{place} attempt {self.attempt}>"

"""What a handler receives, and the exceptions with which it chooses an outcome."""

import threading
from collections.abc import Sequence
from contextvars import ContextVar
from typing import Any

from ._encoding import milliseconds
from ._errors import Invalid
from ._permits import Permit
from ._transaction import Transaction

_DELAY_MS_MAX = 2**32 - 1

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


class DeadLetter(Exception):
    """Makes the message a dead letter at once."""

    def __init__(self, reason: str) -> None:
        super().__init__(reason)
        self.reason = reason


class Cancelled(Exception):
    """The job's lease is ending or has ended, it has reached its time limit, or its message was cancelled."""


class TimeLimitExceeded(Exception):
    """The failure of a job that has run for longer than its worker's `time_limit`."""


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
        self._is_cancelled = False

    @property
    def cancelled(self) -> threading.Event:
        """Set when the handler must stop. An async handler's task is cancelled as well."""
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

    def _cancel(self) -> None:
        self._is_cancelled = True
        self.cancelled.set()
        for follower in self._followers:
            follower._cancel()

    def _lead(self, followers: Sequence["Job"]) -> None:
        """The jobs of a batch share one list of writes, which keeps the order of the handler's calls."""
        self._followers = followers
        for job in followers:
            job._operations, job._kv, job._timers = self._operations, self._kv, self._timers
            job._permits = self._permits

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
        return f"<Job {self.transaction_id!r} of {self.queue!r}, partition {self.partition!r}, attempt {self.attempt}>"

"""A leased task, on its way from the pop to the ack."""

from enum import Enum, auto
from time import monotonic
from typing import TYPE_CHECKING, Any, Protocol

from .._job import DeadLetter, Retry, WaitForRoom
from .._lease import Claim
from .._state import Entry
from . import _apps, _retries
from ._envelope import DELIVERY, KEY, ORDER, SECRET
from ._source import Received

if TYPE_CHECKING:
    from ._feed import Feed

# The fraction of a lease after which its renewal has clearly failed.
_AT_RISK_AFTER = 0.55
_REQUEUE_DELAY = 0.5


class Abandon(Exception):
    """The outcome of a task that does not run here, or no longer. Its message gets no ack."""


class AckEarly(Exception):
    """The outcome of a task that has a slot in the pool, and starts once its ack is confirmed."""


class Stage(Enum):
    # Its retry or revocation is being read.
    LOADING = auto()
    READY = auto()
    IN_CELERY = auto()
    # It runs without a lease.
    DETACHED = auto()
    SETTLING = auto()


class Execution(Protocol):
    """Celery's side of a delivery."""

    has_started: bool

    def is_running(self) -> bool: ...

    def interrupt(self) -> None: ...

    def may_outlive_lease(self) -> bool: ...

    def decide(self, *, may_start: bool) -> None:
        """Ends the wait for an early ack."""

    def is_pool_closed(self) -> bool: ...

    def is_dropped(self) -> bool:
        """Whether a shutdown has removed the task from the pool's queue."""

    def may_still_start(self) -> bool: ...

    def take_back(self) -> bool:
        """True if the task has not started, and now never will. Celery's loop must have ended."""


class Delivery(Received):
    def __init__(self, claim: Claim, feed: "Feed") -> None:
        super().__init__({})
        self.claim = claim
        self.feed = feed
        self.job = claim.jobs[0]
        self.stage = Stage.LOADING
        self.arrived_at = monotonic()
        # The stored retry that this delivery runs.
        self.record: Entry | None = None
        # Celery has one delivery of a sequence at a time. An unordered task is its own sequence.
        self.sequence: int | str = id(self)
        self.is_revoked = False
        self.is_interrupted = False
        self.is_completed = False
        self.has_raised_reject = False
        self.execution: Execution | None = None

    @property
    def is_ordered(self) -> bool:
        return ORDER in self.envelope.get("properties", ())

    @property
    def secret(self) -> str:
        return str(self.job.data["properties"].get(SECRET, ""))

    @property
    def address(self) -> dict[str, Any]:
        """What `_timers.wake` needs to find the message."""
        job = self.job
        ack = {"partitionId": self.claim.partition_id, "transactionId": job.transaction_id}
        return {"queue": job.queue, "partition": job.partition, "offset": job.offset, "ack": ack}

    def is_lost(self) -> bool:
        """Reads the clock itself, because after a pause of the process no sweep may have run."""
        lease = self.claim.lease
        return self.claim.is_cancelled or lease.is_expiring() or lease.is_withdrawn(self.job)

    def is_at_risk(self) -> bool:
        """A task that started now would probably be killed halfway."""
        lease = self.claim.lease
        return self.is_lost() or monotonic() >= lease._requested + lease._length * _AT_RISK_AFTER

    def is_running(self) -> bool:
        return self.execution is not None and self.execution.is_running()

    def needs_lease(self) -> bool:
        """Whether a run without a lease would break an order, a cancellation or a limit."""
        job = self.job
        return self.is_ordered or self.claim.lease.is_withdrawn(job) or self.feed.check.is_limited(job.partition)

    def attach(self, claim: Claim) -> None:
        """Continues a detached run under the lease of its redelivery."""
        self.claim, self.job = claim, claim.jobs[0]
        self.stage, self.is_interrupted = Stage.IN_CELERY, False

    def ack(self) -> None:
        self.end(None)

    def reject(self, requeue: bool) -> None:
        if requeue and self.has_raised_reject:
            self.end(WaitForRoom(_REQUEUE_DELAY, "Celery task raised Reject(requeue=True)"))
            return
        task = self.envelope["headers"].get("task")
        reason = f"Celery rejected {task or 'the message'}"
        if isinstance(task, str) and _apps.find_task(task) is None:
            reason += ": the worker has no task of that name"
        elif self.execution is None:
            reason += ": the worker cannot read the message, and has logged why"
        self.end(Retry(0) if requeue else DeadLetter(reason))

    def end(self, outcome: Exception | None) -> None:
        """Any thread and any signal handler may call it. The first outcome counts."""
        if self.stage is not Stage.SETTLING:
            self.feed.report(self, outcome)

    def annotate(self) -> None:
        """Adds what the task's retry and successors need, in whichever process it runs."""
        headers, properties = self.envelope["headers"], self.envelope["properties"]
        retries = headers.get("retries") or 0
        earlier_runs = self.record.value["runs"] if self.record else 0
        properties["delivery_info"]["redelivered"] = self.job.attempt > 1 + earlier_runs
        properties.pop(SECRET, None)
        if KEY in properties or ORDER in properties:
            headers[DELIVERY] = {
                "id": headers.get("id"),
                "retries": retries,
                "key": properties.get(KEY),
                "order": properties.get(ORDER),
                "record": _retries.record_key(self.job),
                "lease": self.claim.lease.id,
                "partition": self.claim.partition_id,
                "message": self.address,
                "secret": self.secret,
            }

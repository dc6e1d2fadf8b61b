"""A leased task, on its way from the pop to the ack."""

from collections.abc import Callable
from enum import Enum, auto
from time import monotonic
from typing import Any, Protocol

from .._job import DeadLetter, Retry
from .._lease import Claim
from .._state import Entry
from . import _apps, _retries
from ._envelope import DELIVERY, KEY, ORDER, SECRET
from ._setup import QueueCheck
from ._source import Received

# The fraction of a lease after which its renewal has clearly failed.
_AT_RISK_AFTER = 0.55


class Abandon(Exception):
    """The outcome of a task that does not run here, or no longer. Its message gets no ack."""


class Stage(Enum):
    # Its retry or revocation is being read.
    LOADING = auto()
    READY = auto()
    IN_CELERY = auto()
    SETTLING = auto()


class Execution(Protocol):
    """Celery's side of a delivery."""

    def is_running(self) -> bool: ...

    def interrupt(self) -> None: ...


class Delivery(Received):
    def __init__(self, claim: Claim, check: QueueCheck, report: Callable[["Delivery", Exception | None], None]) -> None:
        super().__init__({})
        self.claim = claim
        self.check = check
        self.job = claim.jobs[0]
        self.stage = Stage.LOADING
        self.arrived_at = monotonic()
        # The stored retry that this delivery runs.
        self.record: Entry | None = None
        self.is_revoked = False
        self.is_interrupted = False
        self.execution: Execution | None = None
        self._report = report

    @property
    def is_ordered(self) -> bool:
        return ORDER in self.envelope["properties"]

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

    def ack(self) -> None:
        self.end(None)

    def reject(self, requeue: bool) -> None:
        task = self.envelope["headers"].get("task")
        reason = f"Celery rejected {task or 'the message'}"
        if isinstance(task, str) and _apps.find_task(task) is None:
            reason += ": the worker has no task of that name"
        elif self.execution is None:
            reason += ": the worker cannot read the message, and has logged why"
        self.end(Retry(0) if requeue else DeadLetter(reason))

    def end(self, outcome: Exception | None) -> None:
        """Any thread and any signal handler may call it. The first outcome counts."""
        self._report(self, outcome)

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

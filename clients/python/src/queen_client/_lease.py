"""A lease as the worker knows it, and its renewal (rule W4).

The broker starts a lease at some time between a request and its response. The worker therefore counts from before it
sent the request, and compares no times with the broker.
"""

import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic
from typing import Any

from ._encoding import encode, route
from ._errors import QueenError
from ._job import Job
from ._runtime import warn
from ._transport import Backoff, Progress, Request, Transport

_RENEW_AFTER = 1 / 3
_CANCEL_AFTER = 0.8


@dataclass(slots=True, eq=False)
class Claim:
    """The messages of one partition under one lease. It occupies one of the worker's slots."""

    partition_id: str
    lease: "Lease"
    jobs: deque[Job]
    # The job whose handler is running, and since when.
    running: Job | None = None
    began: float = 0.0
    # Cancels an async handler. A thread cannot be interrupted.
    interrupt: Callable[[], object] | None = None
    is_acking: bool = False
    # With `pipeline_acks`: the last completed job that no ack covers yet, and whether such an ack is in flight.
    unacked: Job | None = None
    is_flushing: bool = False
    # What waits until the broker has those acks.
    after_flush: Callable[[], None] | None = None
    is_cancelled: bool = False
    # A later claim of the same partition, which waits for this one.
    successor: "Claim | None" = None

    def cancel(self) -> None:
        if not self.is_cancelled:
            self.is_cancelled = True
            self.lease.has_cancelled_handler |= self.running is not None
            self.cancel_handler()

    def cancel_handler(self) -> None:
        if self.running and not self.running._is_cancelled:
            self.running._cancel()
            if self.interrupt:
                self.interrupt()


class Lease:
    """Covers all partitions of one pop."""

    def __init__(self, lease_id: str, length: int, requested: float) -> None:
        self.id = lease_id
        self.claims: set[Claim] = set()
        # Claims whose next handler waits for a renewal.
        self.waiting: list[Claim] = []
        # Whether a claim ended with messages that the broker may still hold under this lease.
        self.has_leftovers = False
        self.has_cancelled_handler = False
        self.is_renewing = False
        self.is_ended = False
        # The partitions and offsets of the messages that were cancelled in the broker.
        self._withdrawn: set[tuple[str, int]] = set()
        self._length = length
        self._requested = requested
        self._renewal: Progress | None = None
        # A long poll can use up a lease. No handler starts before its renewal then, so none needs to be cancelled.
        self._cancel_at = (monotonic() if self.is_due() else requested) + length * _CANCEL_AFTER

    def may_be_live(self) -> bool:
        return monotonic() < self._requested + self._length

    def is_due(self) -> bool:
        return monotonic() >= self._requested + self._length * _RENEW_AFTER

    def is_expiring(self) -> bool:
        return monotonic() >= self._cancel_at

    def is_withdrawn(self, job: Job) -> bool:
        """Whether a renewal has reported that the job's message, or another of its batch, is cancelled."""
        withdrawn = self._withdrawn
        return bool(withdrawn) and any((it.partition, it.offset) in withdrawn for it in (job, *job._followers))

    def cancel_withdrawn(self) -> None:
        for claim in self.claims if self._withdrawn else ():
            if claim.running and self.is_withdrawn(claim.running):
                claim.cancel_handler()

    def end(self) -> None:
        """Stops the renewals, and cancels the handlers."""
        self.is_ended = True
        if self._renewal and self._renewal.connection:
            self._renewal.connection.abort()
        for claim in self.claims:
            claim.cancel()

    async def renew(self, transport: Transport) -> None:
        """Ends the lease if the broker no longer has all of it."""
        self._renewal = Progress(lambda: not self.is_ended)
        try:
            is_held = await self.extend(transport, math.inf, self._renewal)
        except QueenError as error:
            is_held = False
            if not self.is_ended:
                warn(transport.runtime, "cannot renew a lease: %s", error)
        if not is_held:
            self.end()
        self.cancel_withdrawn()

    async def extend(self, transport: Transport, deadline: float, progress: Progress | None = None) -> bool:
        """Only records the response and sets events, so another thread may call it too."""
        path, body = route("lease", self.id, "extend"), encode({"seconds": self._length})
        # Short enough for another attempt before the handlers are cancelled.
        timeout = min(max(self._length / 5, 0.5), transport.timeout)
        request = Request("POST", path, body, _parse_extension, timeout)
        response = await transport.send(request, deadline, Backoff(longest=self._length / 10), progress)
        renewed, withdrawn = response.value
        self._withdrawn.update(withdrawn)
        for claim in list(self.claims) if withdrawn else ():
            # A handler that blocks the event loop can see only its event.
            if (job := claim.running) and self.is_withdrawn(job):
                for member in (job, *job._followers):
                    member.cancelled.set()
        # A seek ends the lease of single partitions, and the response does not say of which.
        held = sum(not claim.is_acking and not claim.is_cancelled for claim in list(self.claims))
        if renewed < max(held, 1):
            return False
        self._requested = max(self._requested, response.sent_at)
        self._cancel_at = self._requested + self._length * _CANCEL_AFTER
        return True

    async def release(self, transport: Transport) -> None:
        request = Request("POST", route("lease", self.id, "release"), b"", lambda body: int(body["released"]))
        deadline = max(self._requested + self._length, monotonic() + 1)
        try:
            await transport.send(request, min(deadline, monotonic() + transport.deadline))
        except QueenError as error:
            warn(transport.runtime, "cannot release a lease, so its messages return when it expires: %s", error)


def _parse_extension(body: Any) -> tuple[int, set[tuple[str, int]]]:
    return int(body["renewed"]), {(it["partition"], it["offset"]) for it in body.get("cancelled", ())}

"""A lease as the worker knows it, and its renewal (rule W4).

The broker starts a lease at some time between a request and its response. The worker therefore counts from before it
sent the request, and compares no times with the broker.
"""

import asyncio
import math
from collections import deque
from dataclasses import dataclass
from time import monotonic

from ._encoding import encode, route
from ._errors import QueenError
from ._job import Job
from ._tasks import Tasks
from ._transport import Backoff, Request, Transport, log

_RENEW_AFTER = 1 / 3
_CANCEL_AFTER = 0.8


@dataclass(slots=True, eq=False)
class Claim:
    """The messages of one partition under one lease."""

    partition_id: str
    lease: "Lease"
    jobs: deque[Job]
    running: Job | None = None
    # The task of an async handler. A thread cannot be interrupted.
    handler: asyncio.Task[BaseException | None] | None = None
    is_acking: bool = False
    is_cancelled: bool = False

    def cancel(self) -> None:
        if self.is_cancelled:
            return
        self.is_cancelled = True
        if self.running:
            self.lease.has_cancelled_handler = True
            self.running.cancelled.set()
            if self.handler:
                self.handler.cancel()


class Lease:
    """Covers all partitions of one pop."""

    def __init__(self, transport: Transport, tasks: Tasks, lease_id: str, length: int, requested: float) -> None:
        self.id = lease_id
        self.claims: set[Claim] = set()
        # Whether a claim ended with messages that the broker may still hold under this lease.
        self.has_leftovers = False
        self.has_cancelled_handler = False
        self._transport = transport
        self._length = length
        self._requested = requested
        self._is_lost = False
        self._changed = asyncio.Event()
        # A long poll can use up a lease. No handler starts before its renewal then, so none needs to be cancelled.
        self._timer = self._cancel_later(monotonic() if self._is_due() else requested)
        self._renewals = tasks.spawn(self._keep())

    def may_be_live(self) -> bool:
        return monotonic() < self._requested + self._length

    async def confirm(self) -> bool:
        """Returns whether a handler may start, after the renewal if one is due."""
        if self._is_due() and not self._is_lost:
            await self._changed.wait()
        return not self._is_lost and monotonic() < self._requested + self._length * _CANCEL_AFTER

    def end(self) -> None:
        """Stops the renewals, and cancels the handlers."""
        self._is_lost = True
        self._timer.cancel()
        self._renewals.cancel()
        self._changed.set()
        for claim in self.claims:
            claim.cancel()

    async def release(self) -> None:
        request = Request("POST", route("lease", self.id, "release"), b"", lambda body: int(body["released"]))
        deadline = max(self._requested + self._length, monotonic() + 1)
        try:
            await self._transport.send(request, min(deadline, monotonic() + self._transport.deadline))
        except QueenError as error:
            log.warning("cannot release a lease, so its messages return when it expires: %s", error)

    def _is_due(self) -> bool:
        return monotonic() >= self._requested + self._length * _RENEW_AFTER

    def _cancel_later(self, start: float) -> asyncio.TimerHandle:
        return asyncio.get_running_loop().call_later(start + self._length * _CANCEL_AFTER - monotonic(), self.end)

    async def _keep(self) -> None:
        while not self._is_lost:
            await asyncio.sleep(self._requested + self._length * _RENEW_AFTER - monotonic())
            try:
                await self._renew()
            except QueenError as error:
                log.warning("cannot renew a lease: %s", error)
                self.end()

    async def _renew(self) -> None:
        path, body = route("lease", self.id, "extend"), encode({"seconds": self._length})
        # Short enough for another attempt before the handlers are cancelled.
        timeout = min(max(self._length / 5, 0.5), self._transport.timeout)
        request = Request("POST", path, body, lambda body: int(body["renewed"]), timeout)
        response = await self._transport.send(request, math.inf, Backoff(longest=self._length / 10))
        # A seek ends the lease of single partitions, and the response does not say of which.
        held = sum(not claim.is_acking and not claim.is_cancelled for claim in self.claims)
        if self._is_lost or response.value < max(held, 1):
            self.end()
            return
        self._requested = response.sent_at
        self._timer.cancel()
        self._timer = self._cancel_later(response.sent_at)
        self._changed.set()
        self._changed = asyncio.Event()

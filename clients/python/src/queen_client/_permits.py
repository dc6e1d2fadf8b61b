"""A lock's permit, and its renewal in the background (rule L1)."""

from collections import deque
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from time import monotonic
from typing import TYPE_CHECKING, Any

from ._encoding import encode, present, route
from ._errors import Closed, QueenError
from ._runtime import Runtime, Signal, warn
from ._transport import Backoff, Progress, Request, Response, Transport

if TYPE_CHECKING:
    from ._job import Job

# Fractions of the TTL.
_RENEW_AFTER = 1 / 3
_LOST_AFTER = 0.8


async def operate(
    transport: Transport,
    fields: dict[str, object],
    ttl: int | None = None,
    deadline: float | None = None,
    progress: Progress | None = None,
) -> Response[dict[str, Any]]:
    """With `ttl`, its attempts are short enough for several before the lock is lost."""
    timeout = min(_attempt_max(ttl), transport.timeout) if ttl else None
    body = encode([present(**fields)])
    request = Request("POST", route("locks"), body, lambda body: dict(body["results"][0]), timeout)
    return await transport.send(request, deadline, Backoff(ttl / 10) if ttl else None, progress)


class Permit:
    def __init__(self, name: str, owner: str, ttl: int, granted: Response[dict[str, Any]]) -> None:
        self.name = name
        self.grant = granted.value
        self.is_kept = False
        # The job whose cancellation ends the renewals.
        self.job: Job | None = None
        self._owner = owner
        self._ttl = ttl
        self._confirmed_at = granted.sent_at
        self._is_lost = False
        self._is_released = False
        # The first has the turn. A renewal changes the token, so it overlaps nothing that sends the token.
        self._turns: deque[Signal] = deque()
        self._wakeup: Signal | None = None

    def is_lost(self) -> bool:
        if self._is_released:
            return self._is_lost
        self._is_lost |= self.is_kept and self.job is not None and self.job._is_cancelled
        is_late = monotonic() >= self._lost_at()
        # A holder that renews the lock itself may still do so in time.
        self._is_lost |= is_late and self.is_kept
        return self._is_lost or is_late

    def abandon(self) -> None:
        """Ends the renewals, so that the lock expires."""
        self._is_lost = True

    def keep(self, transport: Transport) -> None:
        def ended(error: BaseException | None) -> None:
            transport.wakeups.discard(wakeup)
            self._is_lost |= not self._is_released
            if isinstance(error, Exception):
                warn(transport.runtime, "cannot renew the lock %r", self.name, error=error)

        wakeup = transport.runtime.signal()
        transport.wakeups.add(wakeup)
        self.is_kept, self._wakeup, self._tasks = True, wakeup, transport.runtime.tasks(ended)
        self._tasks.spawn(self._keep(transport, wakeup))

    async def keep_if_held(self, transport: Transport) -> bool:
        """Starts the renewals, unless they run already. Returns whether the lock is held."""
        # Too little of the TTL may be left for a renewal in the background.
        if not self.is_kept and monotonic() >= self._confirmed_at + self._ttl * _RENEW_AFTER:
            await self.renew(transport)
        if self._is_released or self.is_lost():
            return False
        if not self.is_kept:
            self.keep(transport)
        return True

    async def renew(self, transport: Transport, deadline: float | None = None) -> bool:
        async with self.turn(transport.runtime):
            if self._is_released:
                return False
            fields = self._fields("renew") | {"owner": self._owner, "ttlSeconds": self._ttl}
            response = await operate(transport, fields, self._ttl if deadline else None, deadline)
            if response.value["renewed"]:
                self.grant, self._confirmed_at = response.value, response.sent_at
            else:
                self._is_lost = True
            return bool(response.value["renewed"])

    async def release(self, transport: Transport, deadline: float | None = None) -> None:
        self._is_lost, self._is_released = self.is_lost(), True
        if self._wakeup:
            self._wakeup.set()
        async with self.turn(transport.runtime):
            await operate(transport, self._fields("release"), self._ttl if deadline else None, deadline)

    async def release_after_job(self, transport: Transport) -> None:
        try:
            await self.release(transport, monotonic() + min(self._ttl, transport.deadline))
        except QueenError as error:
            warn(transport.runtime, "cannot release the lock %r, so it is held until its TTL: %s", self.name, error)

    @asynccontextmanager
    async def turn(self, runtime: Runtime) -> AsyncIterator[None]:
        self._turns.append(own := runtime.signal())
        try:
            while self._turns[0] is not own:
                await own.wait()
            yield
        finally:
            self._turns.remove(own)
            if self._turns:
                self._turns[0].set()

    async def _keep(self, transport: Transport, wakeup: Signal) -> None:
        due = self._confirmed_at + self._ttl * _RENEW_AFTER
        while not (self._is_released or self.is_lost() or transport.is_closed):
            if monotonic() < due:
                await wakeup.wait(due - monotonic())
                continue
            try:
                await self.renew(transport, self._lost_at())
                due = self._confirmed_at + self._ttl * _RENEW_AFTER
            except Closed:
                return
            except QueenError as error:
                warn(transport.runtime, "cannot renew the lock %r: %s", self.name, error)
                due = monotonic() + self._ttl / 10
        if self._is_lost:
            warn(transport.runtime, "the lock %r is lost", self.name)

    def _lost_at(self) -> float:
        return self._confirmed_at + self._ttl * _LOST_AFTER

    def _fields(self, op: str) -> dict[str, object]:
        return {"op": op, "name": self.name, "slot": self.grant["slot"], "token": self.grant["token"]}


@asynccontextmanager
async def unchanging(runtime: Runtime, permits: Iterable[Permit]) -> AsyncIterator[None]:
    """Keeps the permits from being renewed. All callers take them in one order, so that none waits for another."""
    async with AsyncExitStack() as stack:
        for permit in sorted(set(permits), key=id):
            await stack.enter_async_context(permit.turn(runtime))
        yield


def attempt_timeout(transport: Transport, permits: Iterable[Permit]) -> float:
    """The limit for an attempt that keeps these permits from being renewed."""
    return min([transport.timeout, *(_attempt_max(permit._ttl) for permit in permits)])


def _attempt_max(ttl: int) -> float:
    return max(ttl / 5, 0.5)

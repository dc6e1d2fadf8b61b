"""The steps of a stop after its timeout (rule W25)."""

from collections.abc import Iterable
from time import monotonic

from ._lease import Lease
from ._runtime import Runtime, warn

# How long cancelled handlers have to end, and how long the last acks and releases have after that.
HANDLER_WAIT = 2.0
REQUEST_WAIT = 2.0


class StopTimeout:
    """Created when the timeout has passed. It cancels the handlers."""

    def __init__(self, runtime: Runtime, leases: Iterable[Lease]) -> None:
        self._runtime = runtime
        self._handlers_until = monotonic() + HANDLER_WAIT
        self._requests_until: float | None = None
        self.cancelled = [claim for lease in leases for claim in lease.claims if claim.running]
        for claim in self.cancelled:
            # The handler's threads and programs may outlive it, and only the supervisor can kill those.
            claim.lease.is_left_to_supervisor = claim.lease.slot is not None
            claim.cancel("stopped")

    def advance(self) -> None:
        running = [claim for claim in self.cancelled if claim.running]
        if self._requests_until or (running and monotonic() < self._handlers_until):
            return
        self._requests_until = monotonic() + REQUEST_WAIT
        for claim in running:
            fate = "is killed" if claim.lease.is_left_to_supervisor else "keeps its message until the lease expires"
            warn(self._runtime, "the handler of %r is still running at the stop timeout, and %s", claim.running, fate)
            claim.lease.end()

    def given_up(self) -> int:
        """The number of running handlers that the stop no longer waits for."""
        return sum(claim.running is not None for claim in self.cancelled) if self._requests_until else 0

    def is_over(self) -> bool:
        return self._requests_until is not None and monotonic() >= self._requests_until

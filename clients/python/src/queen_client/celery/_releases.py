"""Returns the tasks that a worker will not run, so that their deliveries are not counted."""

from .._lease import Claim, Lease
from .._runtime import Tasks
from .._transport import Transport


class Releases:
    def __init__(self, transport: Transport, tasks: Tasks) -> None:
        self._transport = transport
        self._tasks = tasks
        self._waiting: dict[Lease, list[Claim]] = {}

    def abandon(self, claim: Claim) -> None:
        """If the release of its partition fails, the task returns with the rest."""
        if _must_stay(lease := claim.lease):
            if lease not in self._waiting:
                self._tasks.spawn(self._release_waiting(lease))
            self._waiting.setdefault(lease, []).append(claim)

    def finish(self, lease: Lease) -> None:
        if lease.has_leftovers and not _must_stay(lease):
            self._tasks.spawn(lease.release(self._transport))

    async def _release_waiting(self, lease: Lease) -> None:
        claims = self._waiting.pop(lease)
        if _must_stay(lease):
            await lease.release_partitions(self._transport, claims)


def _must_stay(lease: Lease) -> bool:
    """The lease of an interrupted task expires instead, so that its delivery is counted."""
    return bool(lease.claims) or lease.has_cancelled_handler

"""Releases a lock that may have been granted to a caller who has left (rule L1)."""

from time import monotonic

from ._errors import QueenError
from ._permits import Permit, operate
from ._runtime import warn
from ._transport import Transport

_CLOSE_WAIT = 2.0


class LostLocks:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._tasks = transport.runtime.tasks(self._ended)

    def release(self, name: str, owner: str, ttl: int, acquire: dict[str, object]) -> None:
        async def release() -> None:
            deadline = monotonic() + min(ttl, transport.deadline)
            try:
                # A release needs the token, which the same owner gets by asking again.
                response = await operate(transport, acquire, ttl, deadline)
                if response.value["acquired"]:
                    await Permit(name, owner, ttl, response).release(transport, deadline)
            except QueenError as error:
                warn(transport.runtime, "the abandoned lock %r may be held until its TTL: %s", name, error)

        transport = self._transport
        self._tasks.spawn(release())

    async def close(self) -> None:
        end = monotonic() + _CLOSE_WAIT
        while self._tasks.running and monotonic() < end:
            await self._transport.runtime.sleep(0.01)
        self._tasks.close()

    def _ended(self, error: BaseException | None) -> None:
        if error:
            warn(self._transport.runtime, "an abandoned lock may be held until its TTL: %r", error)

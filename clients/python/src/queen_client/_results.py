"""The results of jobs. They are keys, and one task reads those of all waiting callers together."""

from dataclasses import dataclass
from time import monotonic
from typing import Any

from ._encoding import encode, route
from ._errors import JobFailed, NoResult, QueenError, Unavailable
from ._runtime import Signal
from ._transport import Progress, Request, Transport

NAMESPACE = "queen-results"

_PAUSE_MIN = 0.01
_PAUSE_MAX = 0.25
_KEYS_MAX = 200


def key(group: str, message_id: str) -> str:
    return f"{group}/{message_id}"


@dataclass(slots=True, eq=False)
class _Waiter:
    key: str
    wakeup: Signal
    outcome: dict[str, Any] | QueenError | None = None
    was_read: bool = False


class Results:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._waiters: dict[_Waiter, None] = {}
        self._tasks = transport.runtime.tasks(self._reader_ended)
        self._arrival = transport.runtime.signal()
        self._pause = _PAUSE_MIN

    async def wait(self, key: str, timeout: float) -> Any:
        waiter, end = _Waiter(key, self._transport.runtime.signal()), monotonic() + timeout
        self._waiters[waiter] = None
        self._pause = _PAUSE_MIN
        self._arrival.set()
        if not self._tasks.running:
            self._tasks.spawn(self._read())
        try:
            # Even a timeout of 0 gets one read.
            while waiter.outcome is None and (left := end + (not waiter.was_read) - monotonic()) > 0:
                await waiter.wakeup.wait(left)
        finally:
            del self._waiters[waiter]
        if waiter.outcome is None:
            raise NoResult(f"no result within {timeout} s: the job has not ended, or its worker has no result_ttl")
        if isinstance(waiter.outcome, QueenError):
            raise waiter.outcome
        if "error" in waiter.outcome:
            raise JobFailed(waiter.outcome["error"])
        return waiter.outcome.get("value")

    def _reader_ended(self, error: BaseException | None) -> None:
        if error is None and self._waiters and not self._tasks.running:
            self._tasks.spawn(self._read())
        for waiter in self._waiters if error else ():
            waiter.outcome = waiter.outcome or QueenError(f"cannot read the result: {error!r}")
            waiter.wakeup.set()

    async def _read(self) -> None:
        while self._waiters:
            waiters = list(self._waiters)
            for start in range(0, len(waiters), _KEYS_MAX):
                await self._read_some(waiters[start : start + _KEYS_MAX])
                # Stays below the broker's limit on reads of keys.
                await self._transport.runtime.sleep(_PAUSE_MIN)
            self._pause = min(self._pause * 1.5, _PAUSE_MAX)
            await self._arrival.wait(self._pause - _PAUSE_MIN)

    async def _read_some(self, waiters: list[_Waiter]) -> None:
        def parse(body: Any) -> list[dict[str, Any] | QueenError | None]:
            rows = zip(waiters, body["results"], strict=True)
            return [dict(row["value"]) if row["found"] else None for _, row in rows]

        body = encode([{"op": "get", "ns": NAMESPACE, "key": waiter.key} for waiter in waiters])
        request, progress = Request("POST", route("kv"), body, parse), Progress(lambda: bool(self._waiters))
        try:
            outcomes = (await self._transport.send(request, progress=progress)).value
        except Unavailable:
            return
        except QueenError as error:
            outcomes = [type(error)(str(error), status=error.status, code=error.code) for _ in waiters]
        for waiter, outcome in zip(waiters, outcomes, strict=True):
            if outcome or not waiter.was_read:
                waiter.outcome, waiter.was_read = outcome, True
                waiter.wakeup.set()

"""The results of plain messages. They are keys, and one task reads those of all waiting callers together."""

from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic
from typing import Any

from ._encoding import encode, route
from ._errors import Forbidden, Invalid, JobFailed, NoResult, QueenError, Unavailable
from ._runtime import Signal, Work
from ._transport import Progress, Request, Transport

NAMESPACE = "queen-results"

_PAUSE_MIN = 0.01
_PAUSE_MAX = 0.25
_KEYS_MAX = 200
# When the broker is first asked whether a job has failed or was cancelled, and how often afterwards.
_OUTCOME_AFTER = 0.25
_OUTCOME_INTERVAL = 1.0


def key(group: str, message_id: str) -> str:
    return f"{group}/{message_id}"


@dataclass(slots=True, eq=False)
class _Waiter:
    key: str
    wakeup: Signal
    # The message and the group, as an entry of a request for outcomes.
    place: dict[str, object] | None
    ask_at: float
    # What the caller gets if the next read finds no result.
    failure: JobFailed | None = None
    outcome: dict[str, Any] | QueenError | None = None
    was_read: bool = False


class Results:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._waiters: dict[_Waiter, None] = {}
        self._tasks = transport.runtime.tasks(self._reader_ended)
        self._arrival = transport.runtime.signal()
        self._pause = _PAUSE_MIN

    async def wait(self, key: str, place: dict[str, object] | None, timeout: float) -> Any:
        # Text that cannot be encoded must not reach the shared request.
        encode([key, place])
        ask_at, end = monotonic() + (_OUTCOME_AFTER if timeout > _OUTCOME_INTERVAL else 0), monotonic() + timeout
        waiter = _Waiter(key, self._transport.runtime.signal(), place, ask_at)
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
                await self._ask_outcomes(waiters[start : start + _KEYS_MAX])
                await self._read_some(waiters[start : start + _KEYS_MAX])
                # Stays below the broker's limit on reads of keys.
                await self._transport.runtime.sleep(_PAUSE_MIN)
            self._pause = min(self._pause * 1.5, _PAUSE_MAX)
            await self._arrival.wait(self._pause - _PAUSE_MIN)

    async def _ask_outcomes(self, waiters: list[_Waiter]) -> None:
        def parse(body: Any) -> list[JobFailed | None]:
            return [_failure(row) for _, row in zip(due, body["entries"], strict=True)]

        if not (due := [waiter for waiter in waiters if waiter.place and waiter.ask_at <= monotonic()]):
            return
        body = encode({"entries": [waiter.place for waiter in due]})
        request = Request("POST", route("outcomes"), body, parse, is_repeatable=False)
        try:
            failures = (await self._transport.send(request, progress=Progress(lambda: bool(self._waiters)))).value
        except (Forbidden, Invalid):
            if len(due) == 1:
                due[0].place = None
            else:
                await _in_halves(self._ask_outcomes, due)
            return
        except QueenError:
            # The read of the keys reports an outage or a bad token.
            failures = [None] * len(due)
        for waiter, failure in zip(due, failures, strict=True):
            waiter.failure, waiter.ask_at = failure, monotonic() + _OUTCOME_INTERVAL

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
            if isinstance(error, Forbidden | Invalid) and len(waiters) > 1:
                return await _in_halves(self._read_some, waiters)
            outcomes = [type(error)(str(error), status=error.status, code=error.code) for _ in waiters]
        for waiter, outcome in zip(waiters, outcomes, strict=True):
            outcome = waiter.failure if outcome is None else outcome
            if outcome is not None or not waiter.was_read:
                waiter.outcome, waiter.was_read = outcome, True
                waiter.wakeup.set()


async def _in_halves(send: Callable[[list[_Waiter]], Work], waiters: list[_Waiter]) -> None:
    """A refusal can concern any one caller of a shared request."""
    await send(waiters[: len(waiters) // 2])
    await send(waiters[len(waiters) // 2 :])


def _failure(row: dict[str, Any]) -> JobFailed | None:
    if row["outcome"] == "cancelled":
        return JobFailed("the job was cancelled", code="cancelled")
    return JobFailed(row.get("error", "the job has failed")) if row["outcome"] == "failed" else None

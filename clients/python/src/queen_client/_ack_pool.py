"""Decides when the acks of a client's workers are sent, so that they share requests (rule W30)."""

from collections import deque
from collections.abc import AsyncIterator, Callable, Sized
from contextlib import asynccontextmanager
from dataclasses import dataclass
from time import monotonic

from ._ack_parts import Part, send_parts
from ._runtime import Signal, report_failure
from ._transport import Transport

# The API's limit for one request.
_PARTS_MAX = 64
# A request of this size takes no further part.
_BYTES_MAX = 256 << 10
# A waiting ack keeps its slot, so it waits no longer than this for the requests of other workers.
_HOLD = 0.005
# The pool is closed for so long after a refusal of its route, and after any other failure.
_CLOSED_AFTER_REFUSAL = 60.0
_CLOSED_AFTER_FAILURE = 1.0
# Only requests that hang need so many.
_THREADS_MAX = 1024

# Takes up to so many of a worker's waiting acks.
Begin = Callable[[int], Part]


@dataclass(slots=True, eq=False)
class _Turn:
    """A worker that waits for a request. It keeps its acks until that starts."""

    begin: Begin
    requests_max: int
    ended: Signal
    is_ended: bool = False
    part: Part | None = None

    def end(self) -> None:
        self.is_ended = True
        self.ended.set()


class AckPool:
    def __init__(self, transport: Transport, batch_size: int, workers: Sized) -> None:
        self._transport = transport
        self._batch_size = batch_size
        self._workers = workers
        self.tasks = transport.runtime.tasks(self._task_ended)
        self.tasks.threads_max = _THREADS_MAX
        self._waiting: deque[_Turn] = deque()
        # The requests in flight. One that a worker sends itself is known by that worker's turn.
        self._requests: set[object] = set()
        self._has_room = transport.runtime.signal()
        self._is_sender_due = False
        self._started_at = self._open_at = 0.0

    def is_open(self) -> bool:
        """Whether workers may ask for a turn."""
        return len(self._workers) > 1 and self._batch_size > 1 and monotonic() >= self._open_at

    @asynccontextmanager
    async def turn(self, begin: Begin, requests_max: int) -> AsyncIterator[Part | None]:
        """Gives the worker's part after its one attempt, or None if the worker is to use its own route."""
        turn = _Turn(begin, requests_max, self._transport.runtime.signal())
        self._waiting.append(turn)
        try:
            self._add_sender()
            while not turn.is_ended:
                await turn.ended.wait()
            yield turn.part
        finally:
            if turn in self._requests:
                self._end_request(turn)
            elif not turn.is_ended and turn in self._waiting:
                self._waiting.remove(turn)

    def _add_sender(self, *, is_beside: bool = False) -> None:
        if self._waiting and not self._is_sender_due:
            (self.tasks.spawn if is_beside else self.tasks.queue)(self._send_next())
            self._is_sender_due = True

    def _end_request(self, request: object) -> None:
        self._requests.remove(request)
        self._has_room.set()

    async def _send_next(self) -> None:
        while self._waiting and len(self._requests) >= self._waiting[0].requests_max:
            if (left := self._started_at + _HOLD - monotonic()) <= 0:
                break
            await self._has_room.wait(left)
        self._is_sender_due, self._started_at = False, monotonic()
        if len(self._waiting) > 1 and self.is_open():
            await self._send_together()
            return
        self._requests.update(self._waiting)
        self._end_waiting()

    async def _send_together(self) -> None:
        turns: list[_Turn] = []
        parts: list[Part] = []
        room, size = self._batch_size, 0
        self._requests.add(request := object())
        try:
            while self._waiting and len(parts) < _PARTS_MAX and room > 0 and size < _BYTES_MAX:
                turns.append(turn := self._waiting.popleft())
                turn.part = part = turn.begin(room)
                parts.append(part)
                room, size = room - part.ack_count, size + len(part.body)
            self._add_sender(is_beside=True)
            if error := await send_parts(self._transport, parts):
                self._close(error.status or 0)
        finally:
            self._end_request(request)
            for turn in turns:
                turn.end()

    def _close(self, status: int) -> None:
        """A proxy may pass only the routes that it knows."""
        is_refused = 400 <= status < 500 and status not in (408, 429)
        pause = _CLOSED_AFTER_REFUSAL if is_refused else _CLOSED_AFTER_FAILURE
        self._open_at = max(self._open_at, monotonic() + pause)

    def _end_waiting(self) -> None:
        while self._waiting:
            self._waiting.popleft().end()

    def _task_ended(self, error: BaseException | None) -> None:
        if error:
            # No worker may wait for a sender that was cancelled from outside.
            report_failure(self._transport.runtime, "cannot share the acks of several workers")(error)
            self._is_sender_due = False
            self._end_waiting()

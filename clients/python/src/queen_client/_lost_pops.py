"""Gives back what pops with an unknown outcome may have leased (rule W24)."""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic

from ._encoding import encode, route
from ._errors import QueenError
from ._options import WorkerSettings
from ._runtime import warn
from ._transport import Backoff, Progress, Request, Transport

_REQUESTS_MAX = 8
_KEYS_MAX = 1024
_PAUSE_MAX = 0.25
_TIMEOUT = 2.0
# How long a stop waits for a release.
STOP_WAIT = 2.0


@dataclass(slots=True, eq=False)
class Release:
    key: str
    # Any lease of the key has expired by then.
    deadline: float
    # Whether the broker has confirmed it, or the pop has had its response after all.
    is_settled: bool = False


class LostPops:
    def __init__(
        self, transport: Transport, settings: WorkerSettings, on_end: Callable[[BaseException | None], None]
    ) -> None:
        self._transport = transport
        self._settings = settings
        self._tasks = transport.runtime.tasks(on_end)
        self._waiting: deque[Release] = deque(maxlen=_KEYS_MAX - _REQUESTS_MAX)
        self._in_flight: set[Release] = set()
        self._senders = 0
        self._added_at = 0.0
        self._has_warned = False
        self._is_closed = False

    def release(self, key: str, poll_length: float = 0.0) -> Release:
        self._added_at = monotonic()
        release = Release(key, self._added_at + poll_length + self._settings.lease)
        self._waiting.append(release)
        if self._senders < _REQUESTS_MAX and not self._is_closed:
            self._senders += 1
            self._tasks.spawn(self._send_waiting())
        return release

    def delays_stop(self, stopped_at: float) -> bool:
        return self._is_pending() and monotonic() < max(stopped_at, self._added_at) + STOP_WAIT

    def close(self) -> None:
        if self._is_pending():
            self.warn_abandoned("the broker has not responded")
        self._is_closed = True
        self._tasks.close()

    def warn_abandoned(self, reason: object) -> None:
        """Logs once for each outage."""
        if not (self._has_warned or self._is_closed):
            self._has_warned = True
            text = "the worker of queue %r abandoned a long poll or a pop, whose messages wait for their lease: %s"
            warn(self._transport.runtime, text, self._settings.queue, reason)

    def _is_pending(self) -> bool:
        return not all(release.is_settled for release in (*self._in_flight, *self._waiting))

    async def _send_waiting(self) -> None:
        try:
            while self._waiting and not self._is_closed:
                await self._send(self._waiting.popleft())
        finally:
            self._senders -= 1

    async def _send(self, release: Release) -> None:
        body = encode({"popKey": release.key, "queue": self._settings.queue, "consumerGroup": self._settings.group})
        timeout = min(self._transport.timeout, _TIMEOUT)
        request = Request("POST", route("pops", "release"), body, lambda it: it["released"], timeout)
        progress = Progress(lambda: not (self._is_closed or release.is_settled))
        self._in_flight.add(release)
        try:
            await self._transport.send(request, release.deadline, Backoff(_PAUSE_MAX), progress)
        except QueenError as error:
            if not release.is_settled:
                self.warn_abandoned(error)
        else:
            release.is_settled, self._has_warned = True, False
        finally:
            self._in_flight.remove(release)

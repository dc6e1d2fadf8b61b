"""One long poll, and the request that ends it (rule W21)."""

import json
import math
import os
from collections.abc import Callable
from time import monotonic

from ._errors import QueenError
from ._lost_pops import STOP_WAIT, LostPops, Release
from ._options import WorkerSettings
from ._pops import Popped, Pops
from ._runtime import Signal, Tasks, warn
from ._transport import Backoff, Progress, Request, Response, Transport

_SHORTEST = 1.0
# Below the usual timeouts of proxies.
_LONGEST = 20.0
# An end is repeated, because a new leader does not know of it.
_END_INTERVAL = 0.25
# An end that a proxy has passed to a frozen node must not hold up the next one.
_END_TIMEOUT = 2.0
# The broker responds within this time after a poll's timeout, even without a leader.
_OVERRUN = 1.5
# A stop releases the key of a poll that has not responded after this time.
_RELEASE_AFTER = 1.0


class Poll:
    def __init__(
        self, transport: Transport, settings: WorkerSettings, lost: LostPops, is_wanted: Callable[[], bool]
    ) -> None:
        self._lost = lost
        self._release: Release | None = None
        self._transport = transport
        self._settings = settings
        self._id = os.urandom(16).hex()
        self._progress = Progress(is_wanted)
        self._ending: Progress | None = None
        self._closed: Signal | None = None
        self._is_open = True
        self._wait = _SHORTEST

    def delays_stop(self, stopped_at: float) -> bool:
        """Whether it can still take messages. Releases its key if its response is late."""
        now = monotonic()
        if not (self._is_open and self._progress.connection):
            return False
        if self._release is None and now >= stopped_at + _RELEASE_AFTER:
            self._release = self._lost.release(self._progress.pop_key, self._wait)
        end = max(self._progress.sent_at + self._wait + _OVERRUN, stopped_at + STOP_WAIT)
        return now < end and not self._is_released()

    async def send(self, pops: Pops, slots: int) -> Response[Popped | None]:
        # It ends before a renewal is due, so that a message that arrives in it can start at once.
        wait = min(max(self._settings.lease * 0.3, _SHORTEST), _LONGEST)
        # It gets no more time than the shortest one, so that a frozen node is left as soon.
        wait = max(min(wait, self._transport.timeout - _SHORTEST), _SHORTEST)
        timeout = self._transport.timeout + _SHORTEST
        self._wait = wait = min(wait, self._settings.poll_timeout)
        path = f"{pops.path('pop', slots)}&wait=true&timeout={max(round(wait * 1000), 1)}"
        headers = f"{pops.headers}queen-poll-id: {self._id}\r\n"
        if self._settings.start is None:
            headers += "queen-check-group: true\r\n"
        request = Request("GET", path, None, pops.parse, timeout, headers=headers, is_poll=True, poll_length=wait)
        request.on_lost_pop = self._on_lost
        request.keeps_digits = self._settings.keeps_digits
        try:
            response = await self._transport.send(request, math.inf, progress=self._progress)
            if self._release:
                self._release.is_settled = True
            return response
        finally:
            self.close()

    def end(self, tasks: Tasks) -> None:
        """Asks the broker to respond."""
        if not self._ending:
            self._ending = Progress(lambda: self._is_open)
            self._closed = self._transport.runtime.signal()
            tasks.spawn(self._repeat_end(self._closed))

    def close(self) -> None:
        """Abandons the requests that are still in flight."""
        if self._progress.connection and self._is_open and not self._is_released():
            self._lost.warn_abandoned("the broker has not responded")
        self._is_open = False
        for progress in (self._progress, self._ending):
            if progress and progress.connection:
                progress.connection.abort()
        if self._closed:
            self._closed.set()

    def _is_released(self) -> bool:
        return self._release is not None and self._release.is_settled

    def _on_lost(self, key: str) -> None:
        if self._is_open and self._release is None:
            self._lost.release(key, self._wait)

    async def _repeat_end(self, closed: Signal) -> None:
        body = {"pollId": self._id, "queue": self._settings.queue, "consumerGroup": self._settings.group}
        timeout = min(self._transport.timeout, _END_TIMEOUT)
        request = Request("POST", "/api/v1/polls/end", json.dumps(body).encode(), lambda _: None, timeout)
        try:
            while self._is_open:
                await self._transport.send(request, math.inf, Backoff(_END_INTERVAL), self._ending)
                await closed.wait(_END_INTERVAL)
        except QueenError as error:
            if self._is_open:
                warn(self._transport.runtime, "cannot end a long poll: %s", error)

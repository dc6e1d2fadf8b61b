"""One long poll, and the request that ends it (rule W21)."""

import json
import math
import os
from collections.abc import Callable

from ._errors import QueenError, Unavailable
from ._options import WorkerSettings
from ._pops import POP_HEADERS, Popped, Pops
from ._runtime import Signal, Tasks, warn
from ._transport import Backoff, Progress, Request, Response, Transport

_SHORT = 1.0
# Below the usual timeouts of proxies.
_LONGEST = 20.0
# An end is repeated, because a new leader does not know of it.
_END_INTERVAL = 0.25
# An end that a proxy has passed to a frozen node must not hold up the next one.
_END_TIMEOUT = 2.0
# The broker responds within this time after a poll's timeout, even without a leader.
_OVERRUN = 2.0
_OLD_CLUSTER_GRACE = 0.25


class Poll:
    def __init__(self, transport: Transport, settings: WorkerSettings, is_wanted: Callable[[], bool]) -> None:
        self._transport = transport
        self._settings = settings
        self._id = os.urandom(16).hex()
        self._can_end = transport.can_end_polls
        self._progress = Progress(is_wanted)
        self._ending: Progress | None = None
        self._closed: Signal | None = None
        self._is_open = True
        self._wait = _SHORT

    @property
    def grace(self) -> float:
        """How long a stop waits for the response. A poll that was sent can take messages until then."""
        if self._can_end is False:
            return _OLD_CLUSTER_GRACE
        return (self._wait if self._progress.connection else _SHORT) + _OVERRUN

    async def send(self, pops: Pops, slots: int) -> Response[Popped | None]:
        # It ends before a renewal is due, so that a message that arrives in it can start at once.
        wait = min(max(self._settings.lease * 0.3, _SHORT), _LONGEST)
        timeout = self._transport.timeout
        if self._can_end is False:
            timeout += wait
        else:
            # It gets no more time than a short one, so that a frozen node is left as soon.
            wait = max(min(wait, timeout - _SHORT), _SHORT) if self._can_end else _SHORT
            timeout += _SHORT
        self._wait = wait
        path = f"{pops.path('pop', slots)}&wait=true&timeout={round(wait * 1000)}"
        headers = f"{POP_HEADERS}queen-poll-id: {self._id}\r\n"
        request = Request("GET", path, None, pops.parse, timeout, headers=headers, is_poll=True)
        try:
            return await self._transport.send(request, math.inf, progress=self._progress)
        except Unavailable as error:
            last = error.__cause__
            if isinstance(last, Unavailable) and last.may_have_taken_effect and last.status is None:
                self._warn_abandoned()
            raise
        finally:
            self.close()

    def end(self, tasks: Tasks) -> None:
        """Asks the broker to respond, if it has that route."""
        if self._can_end and not self._ending:
            self._ending = Progress(lambda: self._is_open)
            self._closed = self._transport.runtime.signal()
            tasks.spawn(self._repeat_end(self._closed))

    def close(self) -> None:
        """Abandons the requests that are still in flight."""
        if self._progress.connection:
            self._warn_abandoned()
        self._is_open = False
        for progress in (self._progress, self._ending):
            if progress and progress.connection:
                progress.connection.abort()
        if self._closed:
            self._closed.set()

    def _warn_abandoned(self) -> None:
        if self._is_open and self._can_end is not False:
            text = "the worker of queue %r abandoned a long poll: any message that it took waits for its lease"
            warn(self._transport.runtime, text, self._settings.queue)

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

"""Tells the broker which tasks run and how they end. No task, ack or lease waits for that.

Leases and acks do not show it: a prefetched task has a lease, a running one may be acked already,
and one that raises is completed.
"""

import threading
from collections import deque
from time import monotonic, sleep
from typing import NamedTuple, Protocol

from .._encoding import route
from .._errors import NotFound, QueenError, Unavailable
from .._runtime import log
from .._sync import Client
from ._names import GROUP

_PATH = route("workers", "report")
_INTERVAL = 1.0
# Without a change. The leader keeps a report for 30 s, and a new one has none.
_IDLE_INTERVAL = 5.0
# After a refusal, as by a broker that does not have the route yet.
_REFUSED_INTERVAL = 60.0
# Of each list in one report.
_JOBS_MAX = 1000
_WAITING_MAX = 20_000


class Run(Protocol):
    def is_running(self) -> bool: ...


class Start(NamedTuple):
    partition: str
    offset: int
    # On the monotonic clock.
    at: float
    is_acked: bool


class Reporter:
    """One for each queue and process, because a task can outlive the feed that delivered it."""

    def __init__(self, client: Client, queue: str) -> None:
        # The feeds that pop. Without any, only the remaining tasks are reported.
        self.feeds: set[object] = set()
        self._client = client
        self._queue = queue
        # Oldest first. Whichever thread removes a run from here reports its end.
        self._running: dict[Run, Start] = {}
        self._ended: deque[dict[str, object]] = deque(maxlen=_WAITING_MAX)
        self._is_changed = False
        self._sending = threading.Lock()
        self._sent_at = 0.0
        self._error: QueenError | None = None
        self._has_warned = False

    def start(self) -> None:
        """The first report precedes the first ack, which the broker would count as a task's end."""
        self._send()
        threading.Thread(target=self._run, name="queen-reports", daemon=True).start()

    def add(self, run: Run, start: Start) -> None:
        self._running[run] = start
        self._is_changed = True

    def end(self, run: Run, *, has_failed: bool | None) -> None:
        """With None, the run counts neither as completed nor as failed."""
        if start := self._running.pop(run, None):
            if has_failed is not None:
                self._ended.append({"partition": start.partition, "seconds": _since(start.at), "failed": has_failed})
            self._is_changed = True

    def flush(self) -> None:
        """Sends the last changes before the worker exits, unless the previous report has failed."""
        if self._error is None and self._sending.acquire(timeout=_INTERVAL):
            try:
                self._send_changes()
            finally:
                self._sending.release()

    def _run(self) -> None:
        while True:
            is_refused = self._error is not None and not isinstance(self._error, Unavailable)
            sleep(_REFUSED_INTERVAL if is_refused else _INTERVAL)
            with self._sending:
                if (self.feeds or self._running) and monotonic() >= self._sent_at + _IDLE_INTERVAL:
                    self._is_changed = True
                self._send_changes()

    def _send_changes(self) -> None:
        for run in self._running.copy():
            # Celery has killed it, and its pool has given no result.
            if not run.is_running():
                self.end(run, has_failed=True)
        if self._error:
            # The broker has counted the acks of these tasks, or a new leader starts anew.
            self._ended.clear()
        if self._is_changed:
            self._send()
        while len(self._ended) >= _JOBS_MAX and self._error is None:
            self._send()

    def _send(self) -> None:
        self._is_changed, self._sent_at = False, monotonic()
        running = [
            {"partition": it.partition, "offset": it.offset, "seconds": _since(it.at), "acknowledged": it.is_acked}
            for it in list(self._running.copy().values())[:_JOBS_MAX]
        ]
        ended = [self._ended.popleft() for _ in range(min(len(self._ended), _JOBS_MAX))]
        if self._ended:
            self._is_changed = True
        body = {"queue": self._queue, "consumerGroup": GROUP, "running": running, "ended": ended}
        try:
            self._client.request("POST", _PATH, json=body)
            self._error = None
        except QueenError as error:
            self._error, self._is_changed = error, True
            # The client has logged an outage, and an earlier release does not have the route.
            is_quiet = self._has_warned or isinstance(error, NotFound | Unavailable)
            self._has_warned |= not is_quiet
            (log.debug if is_quiet else log.warning)("cannot report the tasks of the queue %r: %s", self._queue, error)


def _since(time: float) -> float:
    return round(max(monotonic() - time, 0.0), 6)

"""Receives control commands, broadcasts or events, as one consumer group of an ephemeral queue.

The broker never forgets such a group. A listener therefore borrows a numbered one, with a key that
expires unless it is renewed.
"""

import itertools
import random
import threading
import time
from collections import deque

from .._errors import Conflict, Unavailable
from .._http import consumer_name
from .._runtime import log
from ._bindings import Binding
from ._broker import Broker
from ._envelope import Envelope
from ._source import LONG_POLL, POLL_INTERVAL, Received, Wake, pop_ephemeral, unpack_all

_BUFFERED_MAX = 10_000
# So many pops empty a full queue of the default size.
_SKIP_POPS = 3


class Listener:
    def __init__(self, broker: Broker, queue: str, bindings: list[Binding], wake: Wake) -> None:
        self._client = broker.control
        self._namespace = broker.names.kv
        self._ttl = max(2 * broker.settings.lease, 10)
        self._queue = queue
        self._prefix = f"listener/{queue}/"
        self._bindings = bindings
        self._wake = wake
        self._buffer: deque[Envelope] = deque()
        self._error: Exception | None = None
        self._is_stopped = False
        self._bind()
        threading.Thread(target=self._run, name="queen-listener", daemon=True).start()

    def take(self) -> Received | None:
        if self._error:
            raise self._error
        return Received(self._buffer.popleft(), self._put_back) if self._buffer else None

    def stop(self) -> None:
        """The key is left to expire, because the last poll could take the next owner's messages."""
        self._is_stopped = True

    def _put_back(self, envelope: Envelope) -> None:
        self._buffer.appendleft(envelope)
        self._wake()

    def _bind(self) -> None:
        for attempt in itertools.count():
            taken = {entry.key for entry in self._client.kv.scan(self._namespace, self._prefix)}
            groups = (f"listener-{number}" for number in itertools.count())
            free = (group for group in groups if self._prefix + group not in taken)
            # Listeners that start together spread out.
            group = random.choice(list(itertools.islice(free, 2 ** min(attempt, 8))))
            if version := self._put(group, 0):
                break
        # Commands from before this listener's time, such as a shutdown, are not meant for it.
        for _ in range(_SKIP_POPS):
            if not pop_ephemeral(self._client, {"queue": self._queue, "group": group}):
                break
        self._group = group
        self._hold(version)

    def _put(self, group: str, expect: int) -> int:
        """Returns the new version, or 0 if the key does not have the expected one."""
        key = self._prefix + group
        try:
            return self._client.kv.put(self._namespace, key, consumer_name(), ttl=self._ttl, expect=expect)
        except Conflict:
            return 0

    def _hold(self, version: int) -> None:
        self._version = version
        self._renew_at = time.monotonic() + self._ttl / 3

    def _run(self) -> None:
        while not (self._is_stopped or self._error):
            try:
                self._step()
            except Unavailable as error:
                log.warning("cannot read the queue %r, and will try again: %s", self._queue, error)
            except Exception as error:
                self._error = error
                self._wake()

    def _step(self) -> None:
        began = time.monotonic()
        if began >= self._renew_at:
            if version := self._put(self._group, self._version):
                self._hold(version)
            else:
                log.warning("the binding to the queue %r has expired, so messages may have been missed", self._queue)
                self._bind()
        query = {"queue": self._queue, "group": self._group, **LONG_POLL}
        payloads = pop_ephemeral(self._client, query) if len(self._buffer) < _BUFFERED_MAX else []
        self._buffer.extend([it for it in unpack_all(self._queue, payloads) if self._is_bound(it)])
        if payloads:
            self._wake()
        else:
            time.sleep(max(began + POLL_INTERVAL - time.monotonic(), 0))

    def _is_bound(self, envelope: Envelope) -> bool:
        address = envelope["properties"]["delivery_info"]
        return any(it.matches(address.get("exchange"), str(address.get("routing_key"))) for it in self._bindings)

"""Sends events and replies in the background, so that they never hold up a task."""

import atexit
import os
import threading
from collections import deque
from time import monotonic

from .._encoding import DEFAULT_PARTITION, array, encode, route
from .._errors import QueenError
from .._runtime import log
from .._sync import Client
from .._transport import Request
from ._envelope import Envelope

_BUFFER_BYTES = 16 << 20
_BATCH_BYTES = 256 << 10
_FLUSH_TIMEOUT = 2
_IDLE_TIMEOUT = 30
_REPORT_INTERVAL = 60


def push_ephemeral(client: Client, queue: str, envelopes: list[Envelope]) -> None:
    _push(client, queue, DEFAULT_PARTITION, [client._settings.hooks.encode(it) for it in envelopes])


def _push(client: Client, queue: str, partition: str, envelopes: list[bytes]) -> None:
    """One message holds the whole list, because the broker limits messages per second."""
    address = encode({"queue": queue, "partition": partition})[:-1]
    body = b'%s,"messages":[{"payload":%s}]}' % (address, array(envelopes))
    core = client._cores.available()
    core.runtime.run(core.transport.call(Request("POST", route("ephemeral", "push"), body, lambda it: it["pushed"])))


class Outbox:
    """Drops its oldest messages when it is full, and those that the broker does not take."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._waiting: deque[tuple[str, str, bytes]] = deque()
        self._bytes = 0
        self._has_thread = False
        self._is_sending = False
        self._report_at = 0.0
        atexit.register(self.flush)

    def add(self, queue: str, envelope: Envelope, partition: str = DEFAULT_PARTITION) -> None:
        data = self._client._settings.hooks.encode(envelope)
        # A condition's own `with` keeps the lock if a signal handler raises in it.
        with self._lock:
            self._bytes += len(data)
            self._waiting.append((queue, partition, data))
            while self._bytes > _BUFFER_BYTES:
                self._bytes -= len(self._waiting.popleft()[2])
                self._report(queue, "the buffer is full")
            if not self._has_thread:
                threading.Thread(target=self._run, name="queen-outbox", daemon=True).start()
                self._has_thread = True
            self._changed.notify_all()

    def flush(self) -> None:
        if self._pid == os.getpid():
            with self._changed:
                self._changed.wait_for(lambda: not (self._waiting or self._is_sending), _FLUSH_TIMEOUT)

    def _run(self) -> None:
        while batches := self._take():
            for (queue, partition), envelopes in batches.items():
                try:
                    _push(self._client, queue, partition, envelopes)
                except QueenError as error:
                    self._report(queue, error)

    def _take(self) -> dict[tuple[str, str], list[bytes]]:
        batches: dict[tuple[str, str], list[bytes]] = {}
        with self._changed:
            self._is_sending = False
            self._changed.notify_all()
            self._changed.wait_for(lambda: self._waiting, _IDLE_TIMEOUT)
            rest = self._bytes - _BATCH_BYTES
            while self._waiting and self._bytes > rest:
                queue, partition, data = self._waiting.popleft()
                batches.setdefault((queue, partition), []).append(data)
                self._bytes -= len(data)
            self._has_thread = self._is_sending = bool(batches)
        return batches

    def _report(self, queue: str, reason: object) -> None:
        if monotonic() >= self._report_at:
            self._report_at = monotonic() + _REPORT_INTERVAL
            log.warning("dropped messages for the ephemeral queue %r: %s", queue, reason)

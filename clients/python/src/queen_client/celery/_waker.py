"""Wakes the thread that consumes, whether it waits in `drain_events` or in Celery's event loop."""

import os
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Any


class Waker:
    def __init__(self) -> None:
        self._pid = os.getpid()
        self._event = threading.Event()
        self._hub: Any = None
        self._is_pending = False

    def wake(self) -> None:
        self._event.set()
        if self._hub and not self._is_pending:
            self._is_pending = True
            # The socket may just have been closed, and then nobody waits.
            with suppress(OSError):
                self._writer.send(b"\0")

    def wait(self, timeout: float | None) -> None:
        """The caller must look for messages afterwards."""
        self._event.wait(timeout)
        self._event.clear()

    def attach(self, hub: Any, on_wake: Callable[[], None]) -> None:
        def on_readable() -> None:
            with suppress(BlockingIOError):
                self._reader.recv(4096)
            self._is_pending = False
            on_wake()

        self.detach()
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._writer.setblocking(False)
        hub.add_reader(self._reader.fileno(), on_readable)
        self._is_pending = False
        self._hub = hub
        self.wake()

    def detach(self) -> None:
        hub, self._hub = self._hub, None
        # A forked child shares the parent's epoll instance, and must leave it alone.
        if hub and self._pid == os.getpid():
            if self._reader.fileno() in hub.readers:
                hub.remove(self._reader.fileno())
            self._reader.close()
            self._writer.close()

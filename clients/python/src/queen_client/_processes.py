"""Gives each process its own core for threads, so that a client can be used before and after a fork."""

import os
import threading
from collections.abc import Coroutine
from typing import Any, TypeVar

from ._blocking import BlockingRuntime
from ._core import Core
from ._errors import Closed
from ._options import ClientSettings
from ._unread import Unread

T = TypeVar("T")


class ThreadCore(Core):
    runtime: BlockingRuntime

    def __init__(self, settings: ClientSettings, unread: Unread) -> None:
        super().__init__(BlockingRuntime(has_failover=len(settings.endpoints) > 1), settings, unread)


class Processes:
    """A process has a second core for a call that interrupts another in the same thread, as a log handler can.

    It also gets new cores when gevent patches it, because the locks and sockets of the old ones would block greenlets.
    """

    def __init__(self, settings: ClientSettings) -> None:
        self.unread = Unread()
        self._settings = settings
        self._cores: dict[tuple[int, object, int], ThreadCore] = {}
        self._is_closed = False

    def available(self) -> ThreadCore:
        """The core for a new call of this thread."""
        if self._is_closed:
            raise Closed("the client is closed")
        pid, locks = os.getpid(), threading.Lock
        for key in (pid, locks, 0), (pid, locks, 1):
            core = self._cores.get(key) or self._cores.setdefault(key, ThreadCore(self._settings, self.unread))
            if not core.runtime.is_inside():
                return core
        raise RuntimeError("a call of the client has interrupted two others in the same thread")

    def entered(self) -> ThreadCore:
        """The core that this thread is running."""
        return next(core for core in self._own() if core.runtime.is_inside())

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        try:
            return self.available().runtime.run(work)
        finally:
            work.close()

    def close(self) -> None:
        self._is_closed = True
        for core in self._own():
            if not core.runtime.is_inside():
                core.runtime.run(core.close())

    def _own(self) -> list[ThreadCore]:
        """The newest first."""
        pid = os.getpid()
        return [core for key, core in reversed(list(self._cores.items())) if key[0] == pid]

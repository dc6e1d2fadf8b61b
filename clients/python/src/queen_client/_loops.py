"""Gives each event loop in each process its own core, because connections and futures belong to one."""

import asyncio
import atexit
import os
from collections.abc import AsyncGenerator
from contextlib import suppress

from ._asyncio import AsyncioRuntime
from ._core import Core
from ._errors import Closed
from ._options import ClientSettings
from ._runtime import log
from ._unread import Unread


class _Binding:
    """Before `asyncio.run` returns, its core sends its buffer and closes its connections."""

    def __init__(self, settings: ClientSettings, unread: Unread) -> None:
        self.core = Core(AsyncioRuntime(), settings, unread)
        self._loop = asyncio.get_running_loop()
        self._pid = os.getpid()
        self._is_closed = False
        # A loop that shuts down closes the async generators that have started on it, and waits for them.
        self._finalizer = _close_at_shutdown(self.core, self._pid)
        with suppress(StopIteration):
            self._finalizer.asend(None).send(None)

    def keep(self) -> None:
        """Lets submitted pushes outlive the application's last reference to the client."""
        if self not in _KEPT:
            for other in list(_KEPT):
                if other._loop.is_closed() or (other._loop is self._loop and not other.core.pushes.pending()):
                    other.finish()
            _KEPT.add(self)

    async def close(self) -> None:
        await self.core.close()
        # The loop would otherwise close it in a task, which a loop that ends at once reports as destroyed.
        if not self._is_closed:
            self._is_closed = True
            await self._finalizer.aclose()

    def finish(self) -> None:
        """For a loop that was not shut down."""
        _KEPT.discard(self)
        if self._pid != os.getpid() or not self.core.pushes.pending():
            return
        if self._loop.is_closed() or self._loop.is_running():
            message = "%d pushes have no result, because their event loop has ended: await client.close() before that"
            log.error(message, self.core.pushes.pending())
        else:
            self._loop.run_until_complete(self.core.close())


_KEPT: set[_Binding] = set()


async def _close_at_shutdown(core: Core, pid: int) -> AsyncGenerator[None, None]:
    try:
        yield
    finally:
        if pid == os.getpid():
            await core.close()


@atexit.register
def _finish_all() -> None:
    for binding in list(_KEPT):
        binding.finish()


class Loops:
    def __init__(self, settings: ClientSettings) -> None:
        self.unread = Unread()
        self._settings = settings
        self._bindings: dict[tuple[int, asyncio.AbstractEventLoop], _Binding] = {}
        self._is_closed = False

    def current(self) -> Core:
        return self.binding().core

    def binding(self) -> _Binding:
        key = os.getpid(), asyncio.get_running_loop()
        if self._is_closed:
            raise Closed("the client is closed")
        if key not in self._bindings:
            for ended in [it for it in list(self._bindings) if it[1].is_closed()]:
                if binding := self._bindings.pop(ended, None):
                    binding.finish()
            self._bindings[key] = _Binding(self._settings, self.unread)
        return self._bindings[key]

    async def close(self) -> None:
        """The cores of other loops close when those shut down."""
        self._is_closed = True
        if binding := self._bindings.get((os.getpid(), asyncio.get_running_loop())):
            await binding.close()

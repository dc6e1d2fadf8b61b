"""Threads for blocking handlers. Unlike those of a `ThreadPoolExecutor`, they do not keep the process from exiting."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from queue import SimpleQueue

_current = threading.local()


class Threads:
    """Has as many threads as calls have run at once. Only the event loop calls `run` and `close`."""

    def __init__(self, owner: object) -> None:
        self._owner = owner
        self._calls: SimpleQueue[tuple[Callable[[], object], Future[object]] | None] = SimpleQueue()
        self._threads = 0
        self._busy = 0

    @staticmethod
    def owner() -> object:
        """The owner of the calling thread, or None if it runs no handler."""
        return getattr(_current, "owner", None)

    async def run(self, call: Callable[[], object]) -> object:
        if self._busy == self._threads:
            threading.Thread(target=self._serve, name="queen-handler", daemon=True).start()
            self._threads += 1
        result: Future[object] = Future()
        self._busy += 1
        self._calls.put((call, result))
        try:
            return await asyncio.wrap_future(result)
        finally:
            self._busy -= 1

    def close(self) -> None:
        for _ in range(self._threads):
            self._calls.put(None)

    def _serve(self) -> None:
        _current.owner = self._owner
        for call, result in iter(self._calls.get, None):
            if result.set_running_or_notify_cancel():
                try:
                    result.set_result(call())
                except BaseException as error:
                    result.set_exception(error)

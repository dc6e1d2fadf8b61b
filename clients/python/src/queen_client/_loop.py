"""The event loop of the client for threads."""

import asyncio
import os
import threading
from collections.abc import Coroutine
from concurrent.futures import Future
from typing import Any, TypeVar

from ._errors import Closed

T = TypeVar("T")


class Loop:
    """Starts with the first call, so that a server can create its client before it forks."""

    def __init__(self) -> None:
        # Reentrant, because a signal handler can stop a worker at any point.
        self.lock = threading.RLock()
        self._started: tuple[asyncio.AbstractEventLoop, threading.Thread] | None = None
        self._pid: int | None = None
        self.is_closed = False

    def runs_in_another_thread(self) -> bool:
        """False before the first call, after a fork, and in a future's callback."""
        started = self._started
        return started is not None and self._pid == os.getpid() and threading.current_thread() is not started[1]

    def submit(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        try:
            if self._pid not in (None, os.getpid()):
                raise RuntimeError("this client was used before a fork: create one in each process")
            with self.lock:
                if self.is_closed:
                    raise Closed("the client is closed")
                if self._started is None:
                    loop = asyncio.new_event_loop()
                    thread = threading.Thread(target=loop.run_forever, name="queen-client", daemon=True)
                    self._started, self._pid = (loop, thread), os.getpid()
                    thread.start()
                return asyncio.run_coroutine_threadsafe(work, self._started[0])
        except Exception:
            work.close()
            raise

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        if self._started and threading.current_thread() is self._started[1]:
            work.close()
            raise RuntimeError("a future's callback cannot wait for the client, because it runs in the client's thread")
        future = self.submit(work)
        try:
            return future.result()
        finally:
            future.cancel()

    def close(self) -> None:
        with self.lock:
            if self.is_closed or self._started is None:
                return
            self.is_closed = True
        loop, thread = self._started
        asyncio.run_coroutine_threadsafe(_finish_other_tasks(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


async def _finish_other_tasks() -> None:
    """Calls of other threads fail with `Closed` at their next attempt. Without a loop they would wait forever."""
    while others := asyncio.all_tasks() - {asyncio.current_task()}:
        await asyncio.wait(others)

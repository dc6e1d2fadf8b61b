"""Runs the core on an asyncio event loop. It never uses the loop's executor, which belongs to the application."""

import asyncio
import contextvars
import inspect
import time
from collections.abc import Callable, Coroutine
from typing import Any

from ._errors import Invalid
from ._http import IDLE_MAX, Endpoint, HttpResponse, announcement, continue_timeout
from ._runtime import Attempt, T, Work

# How long handlers may keep the event loop from its next turn before the next one waits.
_TURN_MAX = 0.02


class AsyncioRuntime:
    def __init__(self) -> None:
        self.loop = asyncio.get_running_loop()
        self._turn_began: float | None = None

    def signal(self) -> "_Signal":
        return _Signal(self.loop)

    def tasks(self, on_end: Callable[[BaseException | None], None], *, delays_exit: bool = False) -> "_Tasks":
        return _Tasks(self.loop, on_end)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    def timer(self, delay: float, function: Callable[[], None]) -> Callable[[], object]:
        return self.loop.call_later(delay, function, context=contextvars.Context()).cancel

    async def connect(self, endpoint: Endpoint, timeout: float, attempt: Attempt) -> "_Connection":
        async with asyncio.timeout(timeout) as limit:
            attempt.on_abort(lambda: None if limit.expired() else limit.reschedule(0))
            opened = await asyncio.wrap_future(endpoint.dial_in_thread(timeout))
            tls, host = (endpoint.tls(), endpoint.host) if endpoint.is_secure else (None, None)
            return (await self.loop.create_connection(_Connection, sock=opened, ssl=tls, server_hostname=host))[1]

    async def call(self, function: Callable[[], Any]) -> Any:
        result = function()
        return await result if inspect.isawaitable(result) else result

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        if asyncio._get_running_loop() is self.loop:
            work.close()
            raise Invalid("this call would block the event loop: await the method that ends with _async")
        return asyncio.run_coroutine_threadsafe(work, self.loop).result()

    def later(self, function: Callable[[], object]) -> None:
        function()

    def interrupter(self) -> Callable[[], object] | None:
        task = asyncio.current_task()
        return task.cancel if task else None

    def is_overdue(self) -> bool:
        now = time.monotonic()
        if self._turn_began is None:
            self._turn_began = now
            self.loop.call_soon(self._end_turn)
        return now - self._turn_began > _TURN_MAX

    def _end_turn(self) -> None:
        self._turn_began = None


class _Signal:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._is_set = False
        self._waiter: asyncio.Future[None] | None = None

    def set(self) -> None:
        self._is_set = True
        if self._waiter and not self._waiter.done():
            self._waiter.set_result(None)

    async def wait(self, timeout: float | None = None) -> None:
        if not self._is_set:
            self._waiter = self._loop.create_future()
            timer = None if timeout is None else self._loop.call_later(timeout, self.set)
            try:
                await self._waiter
            finally:
                if timer:
                    timer.cancel()
        self._is_set = False


class _Tasks:
    def __init__(self, loop: asyncio.AbstractEventLoop, on_end: Callable[[BaseException | None], None]) -> None:
        self.running = 0
        self.threads_max = 1
        self._loop = loop
        self._on_end = on_end
        self._tasks: set[asyncio.Task[None]] = set()

    def spawn(self, work: Work) -> None:
        # A shared request does not belong to the trace of the call that happens to start it.
        task = self._loop.create_task(self._start(work), context=contextvars.Context())
        self.running += 1
        self._tasks.add(task)
        task.add_done_callback(lambda _: self._finished(task, work))

    def queue(self, work: Work) -> None:
        self.spawn(work)

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _start(self, work: Work) -> None:
        # An eager task factory would otherwise run the work inside the code that spawns it.
        if self._loop.get_task_factory() is not None:
            await asyncio.sleep(0)
        await work

    def _finished(self, task: asyncio.Task[None], work: Work) -> None:
        work.close()
        self._tasks.discard(task)
        self.running -= 1
        self._on_end(asyncio.CancelledError() if task.cancelled() else task.exception())


class _Connection(asyncio.Protocol):
    def __init__(self) -> None:
        self._pending: tuple[HttpResponse, asyncio.Future[None]] | None = None
        self._used_at = 0.0
        # A body that waits for "100 Continue".
        self._body: memoryview | None = None

    def is_reusable(self) -> bool:
        return not self._transport.is_closing() and time.monotonic() - self._used_at < IDLE_MAX

    async def exchange(self, request: bytes, timeout: float) -> HttpResponse:
        if self._transport.is_closing():
            raise ConnectionResetError("the connection was closed")
        loop = asyncio.get_running_loop()
        response, finished = self._pending = HttpResponse(request), loop.create_future()
        timer = loop.call_later(timeout, self._fail, TimeoutError("timed out"))
        patience = None
        if head := announcement(request):
            self._body = memoryview(request)[len(head) :]
            patience = loop.call_later(continue_timeout(timeout), self._send_body)
        try:
            self._transport.write(head or request)
            await finished
            response.keeps_alive &= self._body is None
        finally:
            timer.cancel()
            if patience:
                patience.cancel()
            self._pending = self._body = None
        self._used_at = time.monotonic()
        return response

    def abort(self) -> None:
        self._fail(ConnectionAbortedError("the request was abandoned"))

    def close(self) -> None:
        self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport: asyncio.Transport = transport  # type: ignore[assignment]

    def data_received(self, data: bytes) -> None:
        if self._pending is None or self._pending[1].done():
            self.close()
            return
        response, finished = self._pending
        try:
            response.feed(data)
        except OSError as error:
            finished.set_exception(error)
        else:
            if response.is_complete:
                finished.set_result(None)
            elif response.status == 100:
                self._send_body()

    def connection_lost(self, error: Exception | None) -> None:
        if error is None:
            self.data_received(b"")
        else:
            self._fail(ConnectionError(repr(error)))

    def _send_body(self) -> None:
        if self._body and self._pending and self._pending[0].status < 200 and not self._pending[1].done():
            body, self._body = self._body, None
            self._transport.write(body)

    def _fail(self, error: OSError) -> None:
        if self._pending and not self._pending[1].done():
            self._pending[1].set_exception(error)

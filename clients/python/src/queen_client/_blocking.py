"""Runs the core in threads, without an event loop.

A thread holds the runtime's lock while it runs the core, and releases it wherever the core awaits. A call therefore
runs in its caller's thread. Primitives are looked up when they are used, because gevent may patch them after import.
"""

import contextvars
import select
import socket
import ssl
import threading
import time
from collections import deque
from collections.abc import Callable, Coroutine
from concurrent.futures import CancelledError
from contextlib import suppress
from typing import Any, TypeVar

from ._http import IDLE_MAX, Endpoint, HttpResponse, announcement, continue_timeout
from ._runtime import Attempt, Work, log

T = TypeVar("T")

# A connection that was used this recently is assumed to be open.
_FRESH = 0.02


class BlockingRuntime:
    def __init__(self, *, has_failover: bool) -> None:
        self._has_failover = has_failover
        # It is never taken twice. But a signal handler can raise just before or after an `acquire`,
        # and only this kind of lock then knows whether the thread holds it.
        self._lock = threading.RLock()
        self.is_locked_here: Callable[[], bool] = self._lock._is_owned  # type: ignore[attr-defined]
        self._deferred: list[Callable[[], object]] = []
        # The threads that are running the core, or waiting in it.
        self._inside: set[int] = set()

    def is_inside(self) -> bool:
        """True in a signal handler, a log handler or a callback that has interrupted this thread's call."""
        return threading.get_ident() in self._inside

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        thread = threading.get_ident()
        try:
            try:
                self._inside.add(thread)
                self._lock.acquire()
                return _drive(work)
            finally:
                self._leave(thread)
        except BaseException:
            # The exception may have interrupted the first call.
            self._leave(thread)
            work.close()
            raise

    def unlocked(self, function: Callable[..., T], *arguments: object) -> T:
        try:
            self._release()
            return function(*arguments)
        finally:
            try:
                self._acquire()
            except BaseException:
                # The core's cleanup after a KeyboardInterrupt needs the lock too.
                self._acquire()
                raise

    def signal(self) -> "_Signal":
        return _Signal(self)

    def tasks(self, on_end: Callable[[BaseException | None], None], *, delays_exit: bool = False) -> "_Threads":
        return _Threads(self, on_end, delays_exit)

    async def sleep(self, seconds: float) -> None:
        if seconds > 0:
            self.unlocked(time.sleep, seconds)

    def timer(self, delay: float, function: Callable[[], None]) -> Callable[[], object]:
        async def call() -> None:
            function()

        timer = threading.Timer(delay, lambda: self.run(call()))
        timer.name, timer.daemon = "queen-timer", True
        timer.start()
        return timer.cancel

    async def connect(self, endpoint: Endpoint, timeout: float, attempt: Attempt) -> "_Connection":
        return _Connection(self, self.unlocked(self._connect, endpoint, timeout, attempt))

    async def call(self, function: Callable[[], Any]) -> Any:
        return self.unlocked(function)

    def as_application(self, function: Callable[..., T], *arguments: object) -> T:
        """Runs a handler, whose own calls enter the core like those of any other thread."""
        self._inside.discard(threading.get_ident())
        try:
            return function(*arguments)
        finally:
            self._inside.add(threading.get_ident())

    def later(self, function: Callable[[], object]) -> None:
        self._deferred.append(function)

    def interrupter(self) -> None:
        return None

    def is_overdue(self) -> bool:
        return False

    def _acquire(self) -> None:
        if not self.is_locked_here():
            self._lock.acquire()

    def _leave(self, thread: int) -> None:
        self._inside.discard(thread)
        if self.is_locked_here():
            self._release()

    def _release(self) -> None:
        if not self._deferred:
            self._lock.release()
            return
        deferred, self._deferred = self._deferred, []
        self._lock.release()
        for function in deferred:
            try:
                function()
            except Exception:
                log.exception("a callback failed")

    def _connect(self, endpoint: Endpoint, timeout: float, attempt: Attempt) -> socket.socket:
        end = time.monotonic() + timeout
        if self._has_failover:
            dialing = endpoint.dial_in_thread(timeout)
            try:
                attempt.on_abort(dialing.cancel)
                opened = dialing.result(timeout)
            except CancelledError:
                raise ConnectionAbortedError("the request was abandoned") from None
            finally:
                dialing.cancel()
        else:
            opened = endpoint.dial(timeout)
        if not endpoint.is_secure:
            return opened
        with opened:
            opened.settimeout(max(end - time.monotonic(), 0.001))
            secure = endpoint.tls().wrap_socket(opened, server_hostname=endpoint.host, do_handshake_on_connect=False)
        try:
            attempt.on_abort(lambda: _shut_down(secure))
            secure.do_handshake()
        except BaseException:
            secure.close()
            raise
        return secure


def _shut_down(opened: socket.socket) -> None:
    with suppress(OSError):
        socket.socket.shutdown(opened, socket.SHUT_RDWR)


def _drive(work: Coroutine[Any, Any, T]) -> T:
    try:
        work.send(None)
    except StopIteration as finished:
        result: T = finished.value
        return result
    raise RuntimeError("the core awaited something other than its runtime")


class _Signal:
    """`set` takes no lock, so a signal handler may call it."""

    def __init__(self, runtime: BlockingRuntime) -> None:
        self._runtime = runtime
        self._unset = threading.Lock()
        self._unset.acquire()

    def set(self) -> None:
        if self._unset.locked():
            try:
                self._unset.release()
            except RuntimeError:
                return  # Another thread has just set it.

    async def wait(self, timeout: float | None = None) -> None:
        self._runtime.unlocked(self._unset.acquire, True, -1 if timeout is None else max(timeout, 0))


class _Threads:
    """Wakes threads one at a time, so that a thread that finishes quickly takes the next work without a switch."""

    def __init__(
        self, runtime: BlockingRuntime, on_end: Callable[[BaseException | None], None], delays_exit: bool
    ) -> None:
        self.running = 0
        self.threads_max = 1
        self._runtime = runtime
        self._on_end = on_end
        self._delays_exit = delays_exit
        self._queued: deque[Work] = deque()
        self._members: set[int] = set()
        self._threads = 0
        self._idle: list[_Signal] = []
        self._is_waking = False
        self._is_closed = False

    def spawn(self, work: Work) -> None:
        self.running += 1
        task = self._finish(work)
        # After the main thread has ended, Python may not start a new thread, or not wait for it.
        if self._delays_exit and not threading.main_thread().is_alive():
            self._runtime.later(lambda: self._runtime.run(task))
            return
        try:
            self._start(task)
        except RuntimeError:
            self.running -= 1
            task.close()
            work.close()
            raise

    def queue(self, work: Work) -> None:
        self.running += 1
        self._queued.append(work)
        if threading.get_ident() not in self._members:
            self._wake()

    def close(self) -> None:
        self._is_closed = True
        while self._idle:
            self._idle.pop().set()

    def _start(self, work: Work) -> None:
        threading.Thread(target=self._runtime.run, args=(work,), name="queen", daemon=not self._delays_exit).start()

    def _wake(self) -> None:
        if self._is_waking:
            return
        if self._idle:
            self._is_waking = True
            self._idle.pop().set()
        elif self._threads < self.threads_max:
            self._start(self._serve())
            self._is_waking = True
            self._threads += 1

    async def _serve(self) -> None:
        self._members.add(threading.get_ident())
        wakeup = _Signal(self._runtime)
        while True:
            self._is_waking = False
            while self._queued:
                work = self._queued.popleft()
                if self._queued:
                    self._wake()
                contextvars.Context().run(_drive, self._finish(work))
            if self._is_closed or self._threads > self.threads_max:
                self._members.discard(threading.get_ident())
                self._threads -= 1
                return
            self._idle.append(wakeup)
            await wakeup.wait()

    async def _finish(self, work: Work) -> None:
        error = None
        try:
            await work
        except Exception as raised:
            error = raised
        finally:
            self.running -= 1
        self._on_end(error)


class _Connection:
    def __init__(self, runtime: BlockingRuntime, opened: socket.socket) -> None:
        self._runtime = runtime
        self._socket = opened
        self._used_at = 0.0
        self._is_aborted = False

    def is_reusable(self) -> bool:
        # An abort can come after the response, while the exchange's thread waits for the runtime's lock.
        if self._is_aborted:
            return False
        idle = time.monotonic() - self._used_at
        if idle < _FRESH or idle > IDLE_MAX:
            return idle < _FRESH
        # An idle connection is readable only if the other side has closed it.
        if not hasattr(select, "poll"):
            return not select.select([self._socket], [], [], 0)[0]
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return not poll.poll(0)

    async def exchange(self, request: bytes, timeout: float) -> HttpResponse:
        return self._runtime.unlocked(self._exchange, request, timeout)

    def abort(self) -> None:
        self._is_aborted = True
        _shut_down(self._socket)

    def close(self) -> None:
        self._socket.close()

    def _exchange(self, request: bytes, timeout: float) -> HttpResponse:
        opened, response, end = self._socket, HttpResponse(request), time.monotonic() + timeout
        self._limit(timeout)
        if head := announcement(request):
            opened.sendall(head)
            self._limit(continue_timeout(timeout))
            with suppress(TimeoutError):
                while not response.status:
                    response.feed(opened.recv(1 << 16))
            self._limit(end - time.monotonic())
        is_refused = response.status >= 200
        try:
            if not is_refused:
                opened.sendall(memoryview(request)[len(head) :] if head else request)
        except (BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
            pass  # A server can refuse a large request before its end. Reading gives that response, or the error.
        while not response.is_complete:
            self._limit(end - time.monotonic())
            response.feed(opened.recv(1 << 16))
        response.keeps_alive &= not is_refused
        self._used_at = time.monotonic()
        return response

    def _limit(self, seconds: float) -> None:
        if seconds <= 0:
            raise TimeoutError("timed out")
        # A change costs a system call.
        if abs((self._socket.gettimeout() or 0) - seconds) > seconds / 50:
            self._socket.settimeout(seconds)

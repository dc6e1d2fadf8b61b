"""The client for threads. It runs an `AsyncClient` on an event loop in a thread of its own."""

import asyncio
import contextvars
import functools
import inspect
from collections.abc import Callable, Coroutine, Mapping, Sequence
from concurrent.futures import Future, wait
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar, Unpack

from ._client import CLOSE_IN_HANDLER, AsyncClient, ClientOptions
from ._encoding import DEFAULT_PARTITION
from ._errors import Invalid
from ._job import Job
from ._loop import Loop
from ._pushes import Pushed, new_push
from ._state import AsyncDeadLetters, AsyncKv, AsyncLock, AsyncLocks, AsyncTimers
from ._submits import Submits
from ._threads import Threads
from ._worker import AsyncWorker, WorkerOptions

A = TypeVar("A")
P = ParamSpec("P")
T = TypeVar("T")


class _Blocking(Generic[A]):
    def __init__(self, loop: Loop, inner: A) -> None:
        self._loop = loop
        self._inner = inner


def _blocking(
    method: Callable[Concatenate[A, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[_Blocking[A], P], T]:
    """Makes a blocking method with the signature and the documentation of an async one."""

    def call(self: _Blocking[A], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._loop.run(method(self._inner, *args, **kwargs))

    functools.update_wrapper(call, method)
    return call


class Kv(_Blocking[AsyncKv]):
    get = _blocking(AsyncKv.get)
    scan = _blocking(AsyncKv.scan)
    put = _blocking(AsyncKv.put)
    incr = _blocking(AsyncKv.incr)
    delete = _blocking(AsyncKv.delete)


class Timers(_Blocking[AsyncTimers]):
    schedule = _blocking(AsyncTimers.schedule)
    cancel = _blocking(AsyncTimers.cancel)


class DeadLetters(_Blocking[AsyncDeadLetters]):
    list = _blocking(AsyncDeadLetters.list)
    replay = _blocking(AsyncDeadLetters.replay)
    replay_all = _blocking(AsyncDeadLetters.replay_all)


class Lock(_Blocking[AsyncLock]):
    """A held lock. It expires after its TTL unless it is renewed."""

    renew = _blocking(AsyncLock.renew)
    release = _blocking(AsyncLock.release)

    @property
    def token(self) -> int:
        """The fencing token, which increases with every grant and renewal."""
        return self._inner.token

    @property
    def guard(self) -> Mapping[str, object]:
        """The condition that `Transaction.guard` adds."""
        return self._inner.guard

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.release()


class Locks(_Blocking[AsyncLocks]):
    def acquire(self, name: str, *, ttl: int = 30, wait: float = 0, limit: int = 1) -> Lock | None:
        """Takes a lock for `ttl` seconds. Returns None if it still has `limit` holders after `wait` seconds."""
        lock = self._loop.run(self._inner.acquire(name, ttl=ttl, wait=wait, limit=limit))
        return None if lock is None else Lock(self._loop, lock)


class Worker(_Blocking[AsyncWorker]):
    """Processes a queue for a consumer group, with a thread for each running handler. `Client.worker` creates it."""

    def __init__(self, loop: Loop, inner: AsyncWorker, threads: Threads) -> None:
        super().__init__(loop, inner)
        self._threads = threads

    def run(self) -> None:
        """Works until `stop` is called. Raises an error only if the broker refuses the worker for good.

        Ctrl-C stops the worker gracefully. A second one cancels the jobs, and does not wait for them.
        """
        running = self._loop.submit(self._run())
        try:
            _wait_interruptibly(running)
        except (KeyboardInterrupt, SystemExit):
            self.stop()
            _wait_interruptibly(running)
            raise
        finally:
            running.cancel()

    def stop(self) -> None:
        """Starts a graceful stop. Any thread and any signal handler may call it."""

        async def stop() -> None:
            self._inner.stop()

        if not self._loop.is_closed:
            self._loop.submit(stop())

    async def _run(self) -> None:
        inner = asyncio.create_task(self._inner.run())
        try:
            await asyncio.shield(inner)
        finally:
            # Repeated, because a first cancellation can be taken for a graceful stop.
            while inner.cancel():
                await asyncio.wait([inner], timeout=0.05)
            self._threads.close()


class Client(_Blocking[AsyncClient]):
    """A client of the nodes at `urls`, which threads can share. `ClientOptions` describes the options.

    `token` is a string, or a function that returns one. It is called again after a 401.
    """

    def __init__(
        self, urls: str | Sequence[str], token: str | Callable[[], str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        source = functools.partial(asyncio.to_thread, token) if callable(token) else token
        super().__init__(Loop(), AsyncClient(urls, source, **options))
        self._submits = Submits(self._loop, self._inner._pushes)
        self.kv = Kv(self._loop, self._inner.kv)
        self.locks = Locks(self._loop, self._inner.locks)
        self.timers = Timers(self._loop, self._inner.timers)
        self.dead_letters = DeadLetters(self._loop, self._inner.dead_letters)

    push = _blocking(AsyncClient.push)
    commit = _blocking(AsyncClient.commit)
    configure = _blocking(AsyncClient.configure)
    request = _blocking(AsyncClient.request)

    def submit(
        self,
        queue: str,
        data: object,
        *,
        partition: str = DEFAULT_PARTITION,
        transaction_id: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Future[Pushed]:
        """Like `push`, but waits only for room in the buffer. The future has the result, and cannot be cancelled."""
        return self._submits.add(new_push(queue, data, partition, transaction_id, headers))

    def worker(
        self, queue: str, group: str, handler: Callable[[Job], object], **options: Unpack[WorkerOptions]
    ) -> Worker:
        """Creates a worker, which does nothing before its `run`."""
        if not callable(handler) or inspect.iscoroutinefunction(handler):
            raise Invalid(f"the handler must be a plain function, not {handler!r}: an async one needs AsyncClient")

        async def in_thread(job: Job) -> object:
            call = functools.partial(contextvars.copy_context().run, _call, handler, job)
            return await threads.run(call)

        inner = self._inner._worker(queue, group, in_thread, options, is_interruptible=False)
        threads = Threads(self)
        return Worker(self._loop, inner, threads)

    def close(self) -> None:
        """Stops the workers gracefully, waits for the buffered pushes, and closes the connections."""
        if Threads.owner() is self:
            raise RuntimeError(CLOSE_IN_HANDLER)
        if not self._loop.is_closed:
            self._loop.run(self._inner.close())
            self._loop.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _wait_interruptibly(future: Future[None]) -> None:
    # In steps, because a signal that another thread receives does not end a wait for a lock.
    while not future.done():
        wait([future], timeout=0.25)
    future.result()


def _call(handler: Callable[[Job], object], job: Job) -> object:
    try:
        result = handler(job)
    except (StopIteration, SystemExit, KeyboardInterrupt) as error:
        # A future cannot carry the first, and the others would end the event loop.
        raise RuntimeError(f"the handler raised {error!r}") from error
    if inspect.isawaitable(result):
        raise TypeError("the handler returned an awaitable: an async handler needs AsyncClient")
    return result

"""The client for asyncio."""

import asyncio
import weakref
from collections.abc import Awaitable, Callable, Collection, Generator, Mapping, Sequence
from typing import Any, Self, Unpack, overload

from . import _environment, _state, _tracing
from ._async_worker import AsyncWorker
from ._batch_writes import BatchOptions, FinishingJob
from ._batches import AsyncBatch, AsyncBatchHandle
from ._calls import CLOSE_IN_HANDLER, Calls
from ._dispatch import Dispatch
from ._drafts import Draft, Schedule
from ._encoding import DEFAULT_PARTITION
from ._handlers import Handler
from ._job import Job
from ._job_address import Enqueued, JobAddress
from ._job_handle import AsyncJobHandle, handle_by_id, handle_of
from ._kinds import EnqueueOptions, JobKind, KindHandler, P, R
from ._loops import Loops
from ._message import chosen_id, new_message
from ._options import ClientOptions, ClientSettings, WorkerOptions, WorkerSettings
from ._push_items import JobPush, MessagePush, Push, Pushed
from ._pushes import Pushes
from ._tokens import Token
from ._transaction import Transaction, with_hooks
from ._unread import Unread, Watched


class AsyncClient(Calls):
    """A client of the nodes at `urls`. `ClientOptions` describes the options.

    `token` is a string, or a function that returns one and may be async. It is called again after a 401.
    """

    def __init__(self, urls: str | Sequence[str], token: Token | None = None, **options: Unpack[ClientOptions]) -> None:
        self._settings = ClientSettings(urls, token, **options)
        self._loops = Loops(self._settings)
        self._workers: set[AsyncWorker] = set()
        super().__init__(self._loops.current)
        self.kv = _state.AsyncKv(self._cores)
        self.locks = _state.AsyncLocks(self._cores)
        self.timers = _state.AsyncTimers(self._cores)
        self.dead_letters = _state.AsyncDeadLetters(self._cores)

    @classmethod
    def from_env(cls, token: Token | None = None, **options: Unpack[ClientOptions]) -> Self:
        """A client for `QUEEN_URL`, `QUEEN_TOKEN` and `QUEEN_CA_FILE`. `token` and `tls` replace the last two."""
        return cls(_environment.urls(), token or _environment.token(), **_environment.with_tls(options))

    async def push(
        self,
        queue: str,
        data: object,
        *,
        partition: str = DEFAULT_PARTITION,
        transaction_id: str | None = None,
        headers: Mapping[str, str] | None = None,
        spread: bool = False,
        key: str | None = None,
        partitions: int | None = None,
    ) -> Pushed:
        """Stores a message, and returns when it is durable. Concurrent calls share requests and keep their order.

        With `spread`, the client chooses one of many partitions, for a job that needs no order.
        With a `key` too, they are that customer's: 64, unless `partitions` says otherwise.
        """
        hooks, chosen = self._settings.hooks, chosen_id(transaction_id)
        message = new_message(queue, data, partition, chosen, headers, spread, key=key, partitions=partitions)
        with hooks.sending(message, chosen):
            pushed: Pushed = await (await self._add(MessagePush(hooks, message, chosen, transaction_id is None)))
            return pushed

    async def submit(
        self,
        queue: str,
        data: object,
        *,
        partition: str = DEFAULT_PARTITION,
        transaction_id: str | None = None,
        headers: Mapping[str, str] | None = None,
        spread: bool = False,
        key: str | None = None,
        partitions: int | None = None,
    ) -> asyncio.Future[Pushed]:
        """Like `push`, but waits only for room in the buffer. The future has the result, and a failure is logged."""
        hooks, chosen = self._settings.hooks, chosen_id(transaction_id)
        message = new_message(queue, data, partition, chosen, headers, spread, key=key, partitions=partitions)
        with hooks.pushing(message):
            push = MessagePush(hooks, message, chosen, transaction_id is None)
            push.is_submitted = True
            binding = self._loops.binding()
            result = await self._add(push)
            binding.keep()
            return result

    async def enqueue(self, kind: JobKind[P, R], payload: P, **options: Unpack[EnqueueOptions]) -> AsyncJobHandle[R]:
        """Stores a job of a kind, and returns when it is durable. Concurrent calls share requests, as pushes do."""
        return handle_of(self._cores, kind, *await self._store(Draft(self._settings.hooks, kind, payload, options)))

    async def schedule(
        self, kind: JobKind[P, Any], payload: P, *, name: str, cron: str, timezone: str | None = None
    ) -> str:
        """Sets or replaces a recurring job. Returns its timer's key. The kind's ID and debounce do not apply."""
        draft = Draft(self._settings.hooks, kind, payload, {}, Schedule(name, cron, timezone))
        _, stored = await self._store(draft)
        return stored.timer_key or ""

    def job(self, kind: JobKind[Any, R] | str, id: str, *, key: str | None = None) -> AsyncJobHandle[R]:
        """The job with this ID, of a kind or in the queue with that name. Its `key` narrows the search."""
        return handle_by_id(self._cores, kind, id, key)

    def batch(self, kind: JobKind[P, R], payload: P, **options: Unpack[BatchOptions]) -> AsyncBatch[R]:
        """An `async with` block that adds parts to a batch, and seals it. The job of `kind` runs when all have ended.

        The batch needs an ID. After `deadline` seconds (seven days), that job runs anyway.
        """
        hooks = self._settings.hooks
        return AsyncBatch(self._cores, hooks, kind, FinishingJob(hooks, kind, payload, options))

    def batch_of(self, kind: JobKind[Any, Any], id: str, *, key: str | None = None) -> AsyncBatchHandle:
        """The batch with this ID, whose finishing job has this kind and customer key."""
        return AsyncBatchHandle(self._cores, JobAddress(kind.queue, kind.name, id, key))

    @overload
    def worker_for(
        self,
        handlers: Sequence[KindHandler],
        /,
        *,
        skip: Collection[str] = (),
        without_kind: Callable[[Job], Awaitable[object]] | None = None,
        **options: Unpack[WorkerOptions],
    ) -> AsyncWorker: ...

    @overload
    def worker_for(
        self,
        group: str,
        handlers: Sequence[KindHandler],
        *,
        skip: Collection[str] = (),
        without_kind: Callable[[Job], Awaitable[object]] | None = None,
        **options: Unpack[WorkerOptions],
    ) -> AsyncWorker: ...

    def worker_for(
        self,
        group: str | Sequence[KindHandler] | None = None,
        handlers: Sequence[KindHandler] | None = None,
        *,
        skip: Collection[str] = (),
        without_kind: Callable[[Job], Awaitable[object]] | None = None,
        **options: Unpack[WorkerOptions],
    ) -> AsyncWorker:
        """Creates a worker for all queues of the kinds. It completes the kinds in `skip`, and returns unknown ones.

        Without a `group`, each queue has the group that its kinds name.
        """
        each = Dispatch(group, handlers, skip, without_kind).workers(options, self._settings.hooks, is_async=True)
        first, *first._others = (AsyncWorker(self._cores, self._workers, *it) for it in each)
        return first

    def transaction(self) -> Transaction:
        """Creates a transaction that uses the client's encoder and middleware."""
        return with_hooks(self._settings.hooks)

    def worker(
        self, queue: str, group: str, handler: Callable[[Job], Awaitable[object]], **options: Unpack[WorkerOptions]
    ) -> AsyncWorker:
        """Creates a worker, which does nothing before its `run`."""
        settings = WorkerSettings.of(queue, group, options)
        return AsyncWorker(self._cores, self._workers, settings, Handler(handler, settings, self._settings.hooks))

    def batch_worker(
        self,
        queue: str,
        group: str,
        handler: Callable[[list[Job]], Awaitable[object]],
        **options: Unpack[WorkerOptions],
    ) -> AsyncWorker:
        """Creates a worker whose handler takes up to `prefetch` consecutive jobs of one partition.

        They are completed together, with their writes. After a failure they are delivered again one at a time.
        """
        settings = WorkerSettings.of(queue, group, options, is_batch=True)
        return AsyncWorker(self._cores, self._workers, settings, Handler(handler, settings, self._settings.hooks))

    async def close(self) -> None:
        """Stops the workers gracefully, waits for the buffered pushes, and closes the connections.

        It then raises an error if a `submit` has failed, and nobody has read that failure.
        """
        await self._close()
        self._loops.unread.raise_if_any()

    async def _close(self) -> None:
        workers = list(self._workers)
        if any(worker._is_in_handler() for worker in workers):
            raise RuntimeError(CLOSE_IN_HANDLER)
        for worker in workers:
            worker.stop()
        for worker in workers:
            if worker._is_on_this_loop():
                await worker._ended.wait()
        await self._loops.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *raised: object) -> None:
        # Failed pushes are logged, and must not replace the block's own exception.
        await (self._close() if any(raised) else self.close())

    async def _store(self, draft: Draft) -> tuple[JobAddress, Enqueued]:
        hooks = self._settings.hooks
        with hooks.sending(draft.message, draft.id):
            push = JobPush(hooks, draft)
            stored: Enqueued = await (await self._add(push))
            _tracing.note_partition(stored.partition)
            return push.address, stored

    async def _add(self, push: Push) -> asyncio.Future[Any]:
        pushes = self._cores().pushes
        result = _Submitted(pushes.unread) if push.is_submitted else _Pending()
        # The buffer owns the push, so a future that the caller keeps does not keep the payload.
        result.push, result.pushes = weakref.ref(push), pushes
        await pushes.add(push, result, result.cancel)
        return result


class _Pending(asyncio.Future[Pushed]):
    """The result of a push. Cancelling it frees the message's room in the buffer."""

    __slots__ = ("push", "pushes")
    push: weakref.ref[Push]
    pushes: Pushes

    def cancel(self, msg: object = None) -> bool:
        is_cancelled = super().cancel(msg)
        if is_cancelled and (push := self.push()) and not self.get_loop().is_closed():
            self.get_loop().call_soon(self.pushes.discard, push)
        return is_cancelled


class _Submitted(_Pending, Watched):
    """The result of a `submit`."""

    def __init__(self, unread: Unread) -> None:
        super().__init__()
        self._unread = unread

    def set_exception(self, exception: type | BaseException, /) -> None:
        super().set_exception(exception)
        self._note_failure(exception)

    def result(self) -> Pushed:
        self._note_read()
        return super().result()

    def exception(self) -> BaseException | None:
        self._note_read()
        return super().exception()

    def __await__(self) -> Generator[Any, None, Pushed]:
        # asyncio does not call `result` for a future that is already done.
        try:
            return (yield from super().__await__())
        finally:
            self._note_read()

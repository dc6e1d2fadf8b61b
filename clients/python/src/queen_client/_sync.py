"""The client for threads."""

import functools
import inspect
import os
import threading
from collections.abc import Callable, Collection, Coroutine, Iterator, Mapping, Sequence
from concurrent.futures import Future
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar, Unpack, overload

from . import _environment, _tracing
from ._batch_writes import BatchOptions, FinishingJob, PartOptions, encode_part
from ._batches import AsyncBatchHandle, BatchWriter
from ._calls import CLOSE_IN_HANDLER, Calls
from ._dispatch import Dispatch
from ._drafts import Draft, Schedule
from ._encoding import DEFAULT_PARTITION
from ._errors import Invalid
from ._handlers import Handler
from ._job import Job
from ._job_address import Enqueued, JobAddress
from ._job_handle import AsyncJobHandle, handle_by_id, handle_of
from ._kinds import EnqueueOptions, JobKind, KindHandler, R
from ._message import Hooks, chosen_id, new_message
from ._options import ClientOptions, ClientSettings, WorkerOptions, WorkerSettings
from ._permits import Permit
from ._processes import Processes
from ._push_items import JobPush, MessagePush, Pushed
from ._state import (
    AsyncDeadLetters,
    AsyncKv,
    AsyncLock,
    AsyncLocks,
    AsyncTimers,
    DeadLetterFilter,
    FailedMessage,
    _dead_letter,
)
from ._submitted import Submitted
from ._sync_worker import Worker
from ._transaction import Transaction, with_hooks

A = TypeVar("A")
A_co = TypeVar("A_co", covariant=True)
P = ParamSpec("P")
T = TypeVar("T")


class _Blocking(Generic[A_co]):
    def __init__(self, cores: Processes, inner: A_co) -> None:
        self._cores = cores
        self._inner = inner


def _blocking(
    method: Callable[Concatenate[A, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[_Blocking[A], P], T]:
    """Makes a blocking method with the signature and the documentation of an async one."""

    def call(self: _Blocking[A], /, *args: P.args, **kwargs: P.kwargs) -> T:
        return self._cores.run(method(self._inner, *args, **kwargs))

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
    run = _blocking(AsyncTimers.run)


class JobHandle(_Blocking[AsyncJobHandle[R]]):
    """A job. Its `partition` is None until it has been found. A call without a `group` uses that of the kind.

    It is a `duplicate` if `enqueue` stored nothing, because the job existed.
    """

    state = _blocking(AsyncJobHandle[Any].state)
    progress = _blocking(AsyncJobHandle[Any].progress)
    cancel = _blocking(AsyncJobHandle[Any].cancel)

    def __init__(self, cores: Processes, inner: AsyncJobHandle[R]) -> None:
        super().__init__(cores, inner)
        self.queue, self.id, self.duplicate = inner.queue, inner.id, inner.duplicate

    @property
    def partition(self) -> str | None:
        return self._inner.partition

    def result(self, group: str | None = None, *, timeout: float = 60) -> R:
        """Waits for what the group's handler returns. Raises `JobFailed`, `NoResult` or `NotFound`."""
        return self._cores.run(self._inner.result(group, timeout=timeout))


class DeadLetters(_Blocking[AsyncDeadLetters]):
    list = _blocking(AsyncDeadLetters.list)
    replay = _blocking(AsyncDeadLetters.replay)
    replay_all = _blocking(AsyncDeadLetters.replay_all)
    delete_all = _blocking(AsyncDeadLetters.delete_all)

    def iterate(self, queue: str, **filters: Unpack[DeadLetterFilter]) -> Iterator[FailedMessage]:
        """Yields the dead letters that exist now, the oldest first. So a replay of each keeps a partition's order."""
        pages = self._inner._pages(queue, filters)
        while rows := self._cores.run(pages.next()):
            yield from map(_dead_letter, rows)


class BatchHandle(_Blocking[AsyncBatchHandle]):
    """A batch by its ID. Each call raises `NotFound` if the broker does not have it."""

    counts = _blocking(AsyncBatchHandle.counts)
    cancel = _blocking(AsyncBatchHandle.cancel)
    replay = _blocking(AsyncBatchHandle.replay)

    def __init__(self, cores: Processes, address: JobAddress) -> None:
        super().__init__(cores, AsyncBatchHandle(cores.entered, address))
        self.id = address.id

    def dead_letters(self) -> Iterator[FailedMessage]:
        """Yields the dead letters of the parts, the oldest of each queue first."""
        batch = self._cores.run(self._inner._call("read"))
        for queue in batch.queues:
            yield from DeadLetters(self._cores, self._inner._letters).iterate(queue, batch=batch.id)


class Batch(BatchHandle, Generic[R]):
    """The `with` block of `client.batch`, which opens the batch, and seals it unless it ends with an error.

    A call raises `Conflict` with the code "batch_ended" if the batch was cancelled or removed, or is past its deadline.
    """

    def __init__(self, cores: Processes, hooks: Hooks, kind: JobKind[Any, R], job: FinishingJob) -> None:
        super().__init__(cores, job.address)
        self._hooks = hooks
        self._writer = BatchWriter(cores.entered, kind, job)
        self._turn = threading.Lock()

    @property
    def duplicate(self) -> bool:
        """Whether the batch was sealed already. It then ignores further parts."""
        return self._writer.is_duplicate

    @property
    def job(self) -> JobHandle[R]:
        """The finishing job, which is "scheduled" until the batch finishes."""
        return JobHandle(self._cores, self._writer.handle())

    def enqueue(self, kind: JobKind[T, Any], payload: T, **options: Unpack[PartOptions]) -> None:
        """Buffers a part, and waits only to send a full buffer. It needs an ID, which the batch stores once."""
        part = encode_part(self._hooks, kind, payload, options)
        with self._turn:
            self._cores.run(self._writer.add(part))

    def flush(self) -> None:
        """Sends the buffered parts now, so that they can start."""
        with self._turn:
            self._cores.run(self._writer.flush())

    def __enter__(self) -> Self:
        self._cores.run(self._writer.open())
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        if error_type is not None:
            return self._writer.abandon()
        with self._turn:
            self._cores.run(self._writer.seal())


class Lock(_Blocking[AsyncLock]):
    """A held lock. It expires after its TTL unless it is renewed, which its `with` block does."""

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

    @property
    def is_lost(self) -> bool:
        """Whether a renewal has found the lock lost, or 80% of its TTL has passed without one."""
        return self._inner.is_lost

    @property
    def _permit(self) -> Permit:
        return self._inner._permit

    def __enter__(self) -> Self:
        self._cores.run(self._inner._enter())
        return self

    def __exit__(self, *raised: object) -> None:
        self._cores.run(self._inner._leave(any(raised)))


class Locks(_Blocking[AsyncLocks]):
    def acquire(self, name: str, *, ttl: int = 30, wait: float = 0, limit: int = 1, renew: bool = False) -> Lock | None:
        """Takes a lock for `ttl` seconds. Returns None if it still has `limit` holders after `wait` seconds.

        Its `with` block renews it, and raises `Conflict` if it was lost.
        With `renew`, it is also renewed outside a block.
        In a handler, it also counts as lost when the job is cancelled afterwards.
        A job that another lock guards waits at most `ttl` seconds, and then gets `Retry`, which prevents a deadlock.
        """
        lock = self._cores.run(self._inner.acquire(name, ttl=ttl, wait=wait, limit=limit, renew=renew))
        return None if lock is None else Lock(self._cores, lock)


class Client(_Blocking[Calls]):
    """A client of the nodes at `urls`, which threads can share. `ClientOptions` describes the options.

    `token` is a string, or a function that returns one. It is called again after a 401.
    """

    def __init__(
        self, urls: str | Sequence[str], token: str | Callable[[], str] | None = None, **options: Unpack[ClientOptions]
    ) -> None:
        self._settings = ClientSettings(urls, token, **options)
        self._workers: set[Worker] = set()
        cores = Processes(self._settings)
        super().__init__(cores, Calls(cores.entered))
        self.kv = Kv(cores, AsyncKv(cores.entered))
        self.locks = Locks(cores, AsyncLocks(cores.entered))
        self.timers = Timers(cores, AsyncTimers(cores.entered))
        self.dead_letters = DeadLetters(cores, AsyncDeadLetters(cores.entered))

    @classmethod
    def from_env(cls, token: str | Callable[[], str] | None = None, **options: Unpack[ClientOptions]) -> Self:
        """A client for `QUEEN_URL`, `QUEEN_TOKEN` and `QUEEN_CA_FILE`. `token` and `tls` replace the last two."""
        return cls(_environment.urls(), token or _environment.token(), **_environment.with_tls(options))

    push_later = _blocking(Calls.push_later)
    flush = _blocking(Calls.flush)
    result = _blocking(Calls.result)
    find_job = _blocking(Calls.find_job)
    trace = _blocking(Calls.trace)
    cancel = _blocking(Calls.cancel)
    configure = _blocking(Calls.configure)
    configure_keys = _blocking(Calls.configure_keys)
    limit_key = _blocking(Calls.limit_key)
    unlimit_key = _blocking(Calls.unlimit_key)
    pause_key = _blocking(Calls.pause_key)
    resume_key = _blocking(Calls.resume_key)
    purge_key = _blocking(Calls.purge_key)
    key_backlog = _blocking(Calls.key_backlog)
    request = _blocking(Calls.request)

    def push(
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
            push, core = MessagePush(hooks, message, chosen, transaction_id is None), self._cores.available()
            pushed: Pushed = core.runtime.run(core.pushes.push_in_this_thread(push))
            return pushed

    def submit(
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
    ) -> Future[Pushed]:
        """Like `push`, but waits only for room in the buffer. The future has the result, and a failure is logged.

        The process does not exit before the push has its result.
        """
        hooks, chosen = self._settings.hooks, chosen_id(transaction_id)
        message = new_message(queue, data, partition, chosen, headers, spread, key=key, partitions=partitions)
        with hooks.pushing(message):
            push, core = MessagePush(hooks, message, chosen, transaction_id is None), self._cores.available()
            push.is_submitted = True
            result = Submitted(core.runtime, core.pushes, push)
            core.runtime.run(core.pushes.add(push, result, result.withdraw))
            return result

    def enqueue(self, kind: JobKind[T, R], payload: T, **options: Unpack[EnqueueOptions]) -> JobHandle[R]:
        """Stores a job of a kind, and returns when it is durable. Concurrent calls share requests, as pushes do."""
        address, stored = self._store(Draft(self._settings.hooks, kind, payload, options))
        return JobHandle(self._cores, handle_of(self._cores.entered, kind, address, stored))

    def schedule(self, kind: JobKind[T, Any], payload: T, *, name: str, cron: str, timezone: str | None = None) -> str:
        """Sets or replaces a recurring job. Returns its timer's key. The kind's ID and debounce do not apply."""
        draft = Draft(self._settings.hooks, kind, payload, {}, Schedule(name, cron, timezone))
        _, stored = self._store(draft)
        return stored.timer_key or ""

    def commit(self, transaction: Transaction, *, idempotency_key: str | None = None) -> list[JobHandle[Any]]:
        """Applies all writes once, or none. Raises `Conflict` if a condition fails or a push is a duplicate.

        Returns a handle for each job that the transaction enqueues, in order.
        """
        jobs = self._cores.run(self._inner.commit(transaction, idempotency_key=idempotency_key))
        return [JobHandle(self._cores, it) for it in jobs]

    def job(self, kind: JobKind[Any, R] | str, id: str, *, key: str | None = None) -> JobHandle[R]:
        """The job with this ID, of a kind or in the queue with that name. Its `key` narrows the search."""
        return JobHandle(self._cores, handle_by_id(self._cores.entered, kind, id, key))

    def batch(self, kind: JobKind[T, R], payload: T, **options: Unpack[BatchOptions]) -> Batch[R]:
        """A `with` block that adds parts to a batch, and seals it. The job of `kind` runs when all have ended.

        The batch needs an ID. After `deadline` seconds (seven days), that job runs anyway.
        """
        hooks = self._settings.hooks
        return Batch(self._cores, hooks, kind, FinishingJob(hooks, kind, payload, options))

    def batch_of(self, kind: JobKind[Any, Any], id: str, *, key: str | None = None) -> BatchHandle:
        """The batch with this ID, whose finishing job has this kind and customer key."""
        return BatchHandle(self._cores, JobAddress(kind.queue, kind.name, id, key))

    @overload
    def worker_for(
        self,
        handlers: Sequence[KindHandler],
        /,
        *,
        skip: Collection[str] = (),
        without_kind: Callable[[Job], object] | None = None,
        **options: Unpack[WorkerOptions],
    ) -> Worker: ...

    @overload
    def worker_for(
        self,
        group: str,
        handlers: Sequence[KindHandler],
        *,
        skip: Collection[str] = (),
        without_kind: Callable[[Job], object] | None = None,
        **options: Unpack[WorkerOptions],
    ) -> Worker: ...

    def worker_for(
        self,
        group: str | Sequence[KindHandler] | None = None,
        handlers: Sequence[KindHandler] | None = None,
        *,
        skip: Collection[str] = (),
        without_kind: Callable[[Job], object] | None = None,
        **options: Unpack[WorkerOptions],
    ) -> Worker:
        """Creates a worker for all queues of the kinds. It completes the kinds in `skip`, and returns unknown ones.

        Without a `group`, each queue has the group that its kinds name.
        """
        dispatch = Dispatch(group, handlers, skip, without_kind)
        each = dispatch.workers(options, self._settings.hooks, is_async=False)
        for function in dispatch.functions():
            _check_plain(function)
        first, *first._others = (Worker(self._cores, self._workers, *it) for it in each)
        return first

    def transaction(self) -> Transaction:
        """Creates a transaction that uses the client's encoder and middleware."""
        return with_hooks(self._settings.hooks)

    def worker(
        self, queue: str, group: str, handler: Callable[[Job], object], **options: Unpack[WorkerOptions]
    ) -> Worker:
        """Creates a worker, which does nothing before its `run`."""
        _check_plain(handler)
        settings = WorkerSettings.of(queue, group, options)
        return Worker(self._cores, self._workers, settings, Handler(handler, settings, self._settings.hooks))

    def batch_worker(
        self, queue: str, group: str, handler: Callable[[list[Job]], object], **options: Unpack[WorkerOptions]
    ) -> Worker:
        """Creates a worker whose handler takes up to `prefetch` consecutive jobs of one partition.

        They are completed together, with their writes. After a failure they are delivered again one at a time.
        """
        _check_plain(handler)
        settings = WorkerSettings.of(queue, group, options, is_batch=True)
        return Worker(self._cores, self._workers, settings, Handler(handler, settings, self._settings.hooks))

    def close(self) -> None:
        """Stops the workers gracefully, waits for the buffered pushes, and closes the connections.

        It then raises an error if a `submit` has failed, and nobody has read that failure.
        """
        self._close()
        self._cores.unread.raise_if_any()

    def _store(self, draft: Draft) -> tuple[JobAddress, Enqueued]:
        hooks = self._settings.hooks
        with hooks.sending(draft.message, draft.id):
            push, core = JobPush(hooks, draft), self._cores.available()
            stored: Enqueued = core.runtime.run(core.pushes.push_in_this_thread(push))
            _tracing.note_partition(stored.partition)
            return push.address, stored

    def _close(self) -> None:
        workers = [worker for worker in list(self._workers) if worker._pid == os.getpid()]
        if any(threading.get_ident() in worker._handling for worker in workers):
            raise RuntimeError(CLOSE_IN_HANDLER)
        for worker in workers:
            worker.stop()
        for worker in workers:
            if not worker._core.runtime.is_inside():
                worker._wait()
        self._cores.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *raised: object) -> None:
        # Failed pushes are logged, and must not replace the block's own exception.
        if any(raised):
            self._close()
        else:
            self.close()


def _check_plain(handler: object) -> None:
    if not callable(handler) or inspect.iscoroutinefunction(handler):
        raise Invalid(f"the handler must be a plain function, not {handler!r}: an async one needs AsyncClient")

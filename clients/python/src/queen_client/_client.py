"""The client for asyncio."""

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any, Self, TypedDict, Unpack

from . import _state, _transaction
from ._encoding import DEFAULT_PARTITION, Query, count, encode, name, route, seconds, with_query
from ._errors import Invalid
from ._job import Job
from ._pushes import Pushed, Pushes, new_push
from ._transaction import Transaction
from ._transport import Request, Token, Transport
from ._worker import AsyncWorker, WorkerOptions

CLOSE_IN_HANDLER = "a handler cannot close its client, which waits for the handler: call the worker's stop()"


class ClientOptions(TypedDict, total=False):
    """Options of a client, with their defaults."""

    timeout: float
    """Seconds for one attempt (10)."""
    deadline: float
    """Seconds for a call, with its repetitions and its time in the buffer (60)."""
    batch_size: int
    """Pushes or acks in one request (1,000). 1 turns batching off."""
    buffer_size: int
    """Pushes without a result, beyond which callers wait (10,000)."""
    buffer_bytes: int
    """The same limit in bytes (16 MiB)."""
    tls: ssl.SSLContext | None
    """For a private certificate authority or a client certificate."""


class AsyncClient:
    """A client of the nodes at `urls`, for one event loop. `ClientOptions` describes the options.

    `token` is a string, or a function that returns one and may be async. It is called again after a 401.
    """

    def __init__(
        self,
        urls: str | Sequence[str],
        token: Token | None = None,
        *,
        timeout: float = 10,
        deadline: float = 60,
        batch_size: int = 1000,
        buffer_size: int = 10_000,
        buffer_bytes: int = 16 << 20,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        urls = [url.strip() for url in urls.split(",")] if isinstance(urls, str) else urls
        self._batch_size = count("batch_size", batch_size, 131_072)
        limits = count("buffer_size", buffer_size), count("buffer_bytes", buffer_bytes, 2**53)
        self._transport = Transport(urls, token, seconds("timeout", timeout), seconds("deadline", deadline), tls)
        self._pushes = Pushes(self._transport, batch_size, *limits)
        self._workers: set[AsyncWorker] = set()
        self.kv = _state.AsyncKv(self._transport)
        self.locks = _state.AsyncLocks(self._transport)
        self.timers = _state.AsyncTimers(self._transport)
        self.dead_letters = _state.AsyncDeadLetters(self._transport)

    async def push(
        self,
        queue: str,
        data: object,
        *,
        partition: str = DEFAULT_PARTITION,
        transaction_id: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> Pushed:
        """Stores a message, and returns when it is durable. Concurrent calls share requests and keep their order."""
        return await (
            await self.submit(queue, data, partition=partition, transaction_id=transaction_id, headers=headers)
        )

    async def submit(
        self,
        queue: str,
        data: object,
        *,
        partition: str = DEFAULT_PARTITION,
        transaction_id: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> asyncio.Future[Pushed]:
        """Like `push`, but waits only for room in the buffer. The future has the result."""
        return await self._pushes.add(new_push(queue, data, partition, transaction_id, headers))

    def worker(
        self, queue: str, group: str, handler: Callable[[Job], Awaitable[object]], **options: Unpack[WorkerOptions]
    ) -> AsyncWorker:
        """Creates a worker, which does nothing before its `run`."""
        return self._worker(queue, group, handler, options, is_interruptible=True)

    async def commit(self, transaction: Transaction, *, idempotency_key: str | None = None) -> None:
        """Applies all writes once, or none. Raises `Conflict` if a condition fails or a push is a duplicate."""
        if isinstance(transaction, Job):
            raise Invalid("a job is committed with its ack, when its handler returns")
        if _transaction.has_writes(transaction):
            await _state.commit(self._transport, transaction, idempotency_key)

    async def configure(self, queue: str, options: Mapping[str, object] | None = None) -> dict[str, Any]:
        """Creates a queue or changes its options, which have the names of the HTTP API. Returns all its options."""
        body = encode({"queue": name("queue", queue), "options": dict(options or {})})
        return await self._transport.call(Request("POST", route("configure"), body, lambda body: dict(body["options"])))

    async def request(
        self, method: str, path: str, *, json: object = None, query: Query | None = None, repeatable: bool | None = None
    ) -> Any:
        """Calls any JSON route, and returns its body, or None for 204.

        After an attempt with an unknown outcome, it is sent again only if it is `repeatable`, as a GET is by default.
        """
        if not path.startswith("/") or not (method.isascii() and method.isalpha()):
            raise Invalid(f"invalid request {method!r} {path!r}: expected one such as GET /api/v1/resources/queues")
        body = None if json is None else encode(json)
        repeatable = method.upper() == "GET" if repeatable is None else repeatable
        request = Request(method, with_query(path, query), body, lambda body: body, is_repeatable=repeatable)
        return await self._transport.call(request)

    async def close(self) -> None:
        """Stops the workers gracefully, waits for the buffered pushes, and closes the connections."""
        workers = list(self._workers)
        if any(worker._is_in_handler() for worker in workers):
            raise RuntimeError(CLOSE_IN_HANDLER)
        for worker in workers:
            worker.stop()
        for worker in workers:
            await worker._stopped.wait()
        await self._pushes.close()
        await self._transport.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def _worker(
        self,
        queue: str,
        group: str,
        handler: Callable[[Job], Awaitable[object]],
        options: WorkerOptions,
        *,
        is_interruptible: bool,
    ) -> AsyncWorker:
        return AsyncWorker(
            self._transport,
            self._workers,
            queue,
            group,
            handler,
            batch_size=self._batch_size,
            is_interruptible=is_interruptible,
            **options,
        )

"""Buffers pushes, and sends them in shared requests (rules P1 to P6)."""

import asyncio
import math
import uuid
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import Any, NamedTuple

from ._encoding import array, encode, name, route
from ._encoding import message as message_item
from ._errors import Closed, Forbidden, Invalid, QueenError, Unavailable
from ._tasks import Tasks
from ._transport import Backoff, Request, Transport, log

_REQUESTS_MAX = 2
_REQUEST_BYTES = 1 << 20
_PATH = route("push")

# A queue and a partition.
_Key = tuple[str, str]


@dataclass(frozen=True, slots=True)
class Pushed:
    """A durable message. If it is a `duplicate`, the partition already had its ID, at this offset."""

    transaction_id: str
    offset: int
    duplicate: bool


class NewPush(NamedTuple):
    key: _Key
    body: bytes
    transaction_id: str
    is_id_generated: bool


def new_push(
    queue: str, data: object, partition: str, transaction_id: str | None, headers: Mapping[str, str] | None
) -> NewPush:
    """Validates and encodes a message."""
    item = message_item(queue, data, partition, headers)
    chosen = uuid.uuid4().hex if transaction_id is None else name("transaction_id", transaction_id)
    item["transactionId"] = chosen
    return NewPush((queue, partition), encode(item), chosen, transaction_id is None)


@dataclass(slots=True, eq=False)
class _Message:
    key: _Key
    body: bytes
    transaction_id: str
    is_id_generated: bool
    deadline: float
    result: asyncio.Future[Pushed]
    # Whether an attempt may have stored it.
    is_uncertain: bool = False


class Pushes:
    def __init__(self, transport: Transport, batch_size: int, buffer_size: int, buffer_bytes: int) -> None:
        self._transport = transport
        self._batch_size = batch_size
        self._requests_max = _REQUESTS_MAX if batch_size > 1 else math.inf
        self._buffer_size = buffer_size
        self._buffer_bytes = buffer_bytes
        # Messages count against the limits until they have a result.
        self._count = 0
        self._bytes = 0
        # Calls that wait for room, each with the future that ends its wait.
        self._waiting: deque[tuple[_Message, asyncio.Future[None]]] = deque()
        self._buffered: dict[_Key, deque[_Message]] = {}
        self._in_flight: set[_Key] = set()
        # Partitions that have buffered messages and are in no request, in order.
        self._ready: dict[_Key, None] = {}
        self._requests = 0
        # Outlives a request, so that messages that expire one after the other do not restart it.
        self._backoff = Backoff()
        self._tasks = Tasks(lambda error: log.error("a push request failed unexpectedly", exc_info=error))
        self._is_dispatch_due = False
        self._expiry: asyncio.TimerHandle | None = None
        self._is_closed = False
        self._empty = asyncio.Event()
        self._empty.set()

    async def add(self, push: NewPush) -> asyncio.Future[Pushed]:
        """Waits for room in the buffer, and returns the future result."""
        result, admitted = self.enqueue(push)
        if admitted is not None:
            try:
                await admitted
            except asyncio.CancelledError:
                result.cancel()
                self._wake()
                raise
        return result

    def enqueue(self, push: NewPush) -> tuple[asyncio.Future[Pushed], asyncio.Future[None] | None]:
        """Returns the future result and, if the buffer is full, a future that completes when the push has room."""
        if self._is_closed:
            raise Closed("the client is closed")
        loop = asyncio.get_running_loop()
        message = _Message(*push, monotonic() + self._transport.deadline, loop.create_future())
        self._empty.clear()
        self._watch_deadlines()
        if not self._waiting and self._has_room(message):
            self._admit(message)
            return message.result, None
        admitted = loop.create_future()
        self._waiting.append((message, admitted))
        return message.result, admitted

    def would_admit(self, count: int, size: int) -> bool:
        """Whether so many pushes and bytes have room now. Any thread may ask."""
        fits = self._count + count <= self._buffer_size and self._bytes + size <= self._buffer_bytes
        return fits and not self._waiting and not self._is_closed

    async def close(self) -> None:
        self._is_closed = True
        await self._empty.wait()
        await self._tasks.join()
        if self._expiry:
            self._expiry.cancel()

    def _has_room(self, message: _Message) -> bool:
        fits = self._count < self._buffer_size and self._bytes + len(message.body) <= self._buffer_bytes
        return fits or self._count == 0

    def _admit(self, message: _Message) -> None:
        self._count += 1
        self._bytes += len(message.body)
        self._buffered.setdefault(message.key, deque()).append(message)
        if message.key not in self._in_flight:
            self._ready[message.key] = None
        self._wake()

    def _wake(self) -> None:
        """Dispatches after the tasks that are runnable now, so that their pushes share the request."""
        if not self._is_dispatch_due:
            self._is_dispatch_due = True
            asyncio.get_running_loop().call_soon(self._dispatch)

    def _dispatch(self) -> None:
        while self._waiting and (self._waiting[0][1].done() or self._has_room(self._waiting[0][0])):
            message, admitted = self._waiting.popleft()
            if not admitted.done():
                admitted.set_result(None)
                self._admit(message)
        self._is_dispatch_due = False
        while self._ready and self._requests < self._requests_max:
            if batch := self._take():
                self._requests += 1
                self._tasks.spawn(self._send(batch))
        if self._count == 0 and not self._waiting:
            self._empty.set()

    def _take(self) -> list[_Message]:
        batch: list[_Message] = []
        size = 0
        while self._ready:
            key = next(iter(self._ready))
            messages = self._buffered[key]
            while messages:
                if messages[0].result.cancelled() and not messages[0].is_uncertain:
                    self._finish(messages.popleft(), None)
                    continue
                size += len(messages[0].body) + 1
                if batch and (len(batch) == self._batch_size or size > _REQUEST_BYTES):
                    if key in self._in_flight:
                        del self._ready[key]
                    return batch
                batch.append(messages.popleft())
                self._in_flight.add(key)
            del self._ready[key], self._buffered[key]
        return batch

    async def _send(self, batch: list[_Message]) -> None:
        # A stack: the last part is sent next.
        parts = [batch]
        try:
            while parts:
                try:
                    refused = await self._send_part(parts[-1])
                except Unavailable as error:
                    self._put_back([message for part in reversed(parts) for message in part])
                    self._expire(error)
                    return
                parts.pop()
                for part in refused:
                    parts += [part[len(part) // 2 :], part[: len(part) // 2]]
        except Exception as error:
            for message in (message for part in parts for message in part):
                message.is_uncertain = True
                self._fail(message, QueenError(f"the push failed: {error!r}"))
            raise
        finally:
            self._requests -= 1
            for message in batch:
                self._in_flight.discard(message.key)
                if message.key in self._buffered:
                    self._ready[message.key] = None
            self._wake()

    async def _send_part(self, part: list[_Message]) -> list[list[_Message]]:
        """Returns the lists of messages that were refused together, and have to be split."""
        body = b'{"items":' + array([message.body for message in part]) + b"}"
        request = Request("POST", _PATH, body, partial(_parse, part))
        deadline = min(message.deadline for message in part)
        try:
            response = await self._transport.send(request, deadline, self._backoff if self._batch_size > 1 else None)
        except QueenError as error:
            for message in part:
                message.is_uncertain |= error.may_have_taken_effect
            if isinstance(error, Unavailable):
                raise
            if isinstance(error, Invalid | Forbidden) and len(part) > 1:
                return [part]
            for message in part:
                self._fail(message, error)
            return []
        refused: dict[_Key, list[tuple[_Message, QueenError]]] = {}
        for message, result in zip(part, response.value, strict=True):
            if isinstance(result, Pushed):
                self._finish(message, result)
            else:
                refused.setdefault(message.key, []).append((message, result))
        for together in refused.values():
            if len(together) == 1:
                self._fail(*together[0])
        return [[message for message, _ in together] for together in refused.values() if len(together) > 1]

    def _put_back(self, messages: list[_Message]) -> None:
        for message in reversed(messages):
            self._buffered.setdefault(message.key, deque()).appendleft(message)

    def _watch_deadlines(self) -> None:
        def check() -> None:
            self._expiry = None
            self._expire(Unavailable("earlier pushes were still being sent"))
            if not self._empty.is_set():
                self._watch_deadlines()

        if self._expiry is None:
            self._expiry = asyncio.get_running_loop().call_later(min(self._transport.deadline / 4, 1.0), check)

    def _expire(self, cause: Unavailable) -> None:
        """Fails the messages that are in no request and whose deadline has passed."""
        now = monotonic()
        error = Unavailable(f"the push's deadline passed: {cause}", status=cause.status, code=cause.code)
        for key, messages in list(self._buffered.items()):
            while messages and messages[0].deadline <= now:
                self._fail(messages.popleft(), error)
            if not messages:
                self._buffered.pop(key, None)
                self._ready.pop(key, None)
        self._fail_waiting([entry for entry in self._waiting if entry[0].deadline <= now], error)
        self._wake()

    def _fail(self, message: _Message, error: QueenError) -> None:
        # Every attempt of an invalid message is refused, also one whose response was lost.
        message.is_uncertain &= not isinstance(error, Invalid)
        self._finish(message, error)
        if message.is_uncertain and not isinstance(error, Forbidden):
            # The broker may still store it, and the messages behind it must not get there first.
            behind = Unavailable("an earlier push to the partition has an unknown outcome")
            messages = self._buffered.pop(message.key, deque())
            self._ready.pop(message.key, None)
            while messages:
                self._finish(messages.popleft(), behind)
            self._fail_waiting([entry for entry in self._waiting if entry[0].key == message.key], behind)

    def _fail_waiting(self, entries: list[tuple[_Message, asyncio.Future[None]]], error: QueenError) -> None:
        for message, admitted in entries:
            if not admitted.done():
                admitted.set_result(None)
                _resolve(message, error)

    def _finish(self, message: _Message, result: Pushed | QueenError | None) -> None:
        self._count -= 1
        self._bytes -= len(message.body)
        if result is not None:
            _resolve(message, result)
        if self._waiting and result is None:
            self._wake()


def _resolve(message: _Message, result: Pushed | QueenError) -> None:
    if message.result.done():
        return
    if isinstance(result, Pushed):
        message.result.set_result(result)
    else:
        # Each caller gets an error of its own, because outcomes and tracebacks differ.
        error = type(result)(str(result), status=result.status, code=result.code)
        error.may_have_taken_effect = message.is_uncertain
        message.result.set_exception(error)


def _parse(part: list[_Message], results: Any) -> list[Pushed | QueenError]:
    def parse(message: _Message, result: Any) -> Pushed | QueenError:
        if result["status"] == "error":
            return Invalid(result["error"], code=result.get("code"))
        # Only a repetition of this call can have stored a generated ID.
        is_duplicate = result["status"] == "duplicate" and not message.is_id_generated
        return Pushed(message.transaction_id, result["offset"], is_duplicate)

    return [parse(message, result) for message, result in zip(part, results, strict=True)]

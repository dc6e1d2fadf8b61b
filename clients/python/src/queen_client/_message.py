"""A message on its way to the broker, and the middleware that sees it."""

import itertools
import json
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from typing import TYPE_CHECKING

from . import _tracing
from ._comparison import Changed, refuse_masked
from ._encoding import DEFAULT_PARTITION, Encoder, count, encoding, name
from ._errors import Invalid

if TYPE_CHECKING:
    from ._job import Job

_SPREAD_PARTITIONS = 1024
_KEY_PARTITIONS = 64


@dataclass(frozen=True, slots=True)
class Json:
    """A payload that is JSON text already. It is sent as it is, so its numbers keep all their digits."""

    text: str

    def _encoded(self) -> bytes:
        def refuse(constant: str) -> None:
            raise ValueError(f"{constant} is not a JSON value")

        try:
            json.loads(self.text, parse_int=len, parse_float=len, parse_constant=refuse)
            return self.text.encode()
        except (TypeError, ValueError, AttributeError, RecursionError) as error:
            raise Invalid(f"the payload is not JSON text: {error}") from error


@dataclass(frozen=True, slots=True)
class Encoded:
    """A payload that the library has encoded and checked."""

    json: bytes

    def _encoded(self) -> bytes:
        return self.json


@dataclass(slots=True)
class Message:
    """A message that is about to be pushed. Middleware may change it.

    For a job of a kind, `partition` lacks the customer key, and is empty if the job is unordered.
    """

    queue: str
    data: object
    partition: str
    headers: dict[str, str]

    def fields(self, *, recurs: bool = False) -> dict[str, object]:
        """The fields that a push and a timer share. The runs of a recurring timer are not in the caller's trace."""
        fields = {"queue": name("queue", self.queue), "partition": name("partition", self.partition)}
        if headers := self.headers if recurs else _tracing.inject(self.headers):
            return {**fields, "payload": self.data, "headers": headers}
        return {**fields, "payload": self.data}


class Middleware:
    """Code around each push and each handler. Override either method, usually with `@contextmanager`."""

    def push(self, message: Message) -> AbstractContextManager[object]:
        """Surrounds `push` until its message is durable, and other calls while they add their message."""
        return nullcontext()

    def handle(self, job: "Job") -> AbstractContextManager[object] | AbstractAsyncContextManager[object]:
        """Surrounds the handler, in its thread or task. With `AsyncClient` it may be an async context manager."""
        return nullcontext()


class Hooks:
    """The application's part in encoding and pushing."""

    def __init__(self, encoder: Encoder | None = None, middleware: Sequence[Middleware] = ()) -> None:
        if not (encoder is None or callable(encoder)):
            raise Invalid(f"encoder must be a function, not {encoder!r}")
        if not isinstance(middleware, Sequence) or not all(isinstance(it, Middleware) for it in middleware):
            raise Invalid(f"middleware must be a list of Middleware objects, not {middleware!r}")
        self.encoder = encoder
        self.encode_unchecked = encoding(encoder)
        self.middleware = tuple(middleware)

    def encode(self, value: object) -> bytes:
        json = self.encode_unchecked(value)
        try:
            refuse_masked(value, json, "value")
        except Changed as error:
            raise Invalid(f"cannot encode the value as JSON: {error}") from None
        return json

    def encode_message(self, fields: dict[str, object]) -> bytes:
        if isinstance(payload := fields["payload"], Json | Encoded):
            others = self.encode({key: value for key, value in fields.items() if key != "payload"})
            return b'%s%s"payload":%s}' % (others[:-1], b"," if len(fields) > 1 else b"", payload._encoded())
        return self.encode(fields)

    def sending(self, message: Message, transaction_id: str) -> "AbstractContextManager[None, None]":
        """Surrounds a push until it is durable."""
        if _tracing.has_provider():
            return self._sending(message, transaction_id)  # type: ignore[return-value]
        return self.pushing(message)

    @contextmanager
    def _sending(self, message: Message, transaction_id: str) -> Iterator[None]:
        with self.pushing(message), _tracing.producer_span(message, transaction_id):
            yield

    def pushing(self, message: Message) -> "AbstractContextManager[None, None]":
        return self._pushing(message) if self.middleware else _NOTHING  # type: ignore[return-value]

    @contextmanager
    def _pushing(self, message: Message) -> Iterator[None]:
        failure = None
        with ExitStack() as stack:
            for middleware in self.middleware:
                stack.enter_context(middleware.push(message))
            try:
                yield
            except BaseException as error:
                failure = error
                raise
        # Middleware cannot make a failed push look stored.
        if failure:
            raise failure


_NOTHING = nullcontext()
NO_HOOKS = Hooks()


class _Ids:
    """Unique IDs without a system call for each. The time keeps apart the clones of a virtual machine."""

    def __init__(self) -> None:
        self._count = itertools.count()
        self.reseed()

    def reseed(self) -> None:
        self._prefix = os.urandom(7).hex()

    def __call__(self) -> str:
        return f"{self._prefix}{time.time_ns() >> 8:014x}{next(self._count) & 0xFFFF:04x}"


new_id = _Ids()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=new_id.reseed)


def new_message(
    queue: str,
    data: object,
    partition: str,
    transaction_id: str,
    headers: Mapping[str, str] | None,
    spread: bool,
    *,
    key: str | None = None,
    partitions: int | None = None,
) -> Message:
    if spread:
        if partition != DEFAULT_PARTITION:
            raise Invalid("give either partition or spread")
        partition = spread_partition(transaction_id, key, partitions)
    elif key is not None or partitions is not None:
        raise Invalid('key and partitions need spread=True: for jobs in order, use partition="KEY/NAME"')
    return Message(queue, data, partition, dict(headers) if headers else {})


def chosen_id(transaction_id: str | None) -> str:
    return new_id() if transaction_id is None else name("transaction_id", transaction_id)


def spread_partition(transaction_id: str, key: str | None = None, partitions: int | None = None) -> str:
    """FNV-1a, as in the other libraries, so that every push of an ID reaches the partition that deduplicates it."""
    if key is not None and "/" in name("key", key):
        raise Invalid(f'invalid key {key!r}: it cannot contain "/", which ends a key')
    if partitions is None:
        partitions = _SPREAD_PARTITIONS if key is None else _KEY_PARTITIONS
    state = 0x811C9DC5
    for byte in transaction_id.encode(errors="replace"):
        state = (state ^ byte) * 0x01000193 & 0xFFFFFFFF
    number = (state ^ state >> 16) % count("partitions", partitions)
    return f"spread-{number}" if key is None else f"{key}/spread-{number}"

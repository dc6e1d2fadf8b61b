"""Collects writes that are committed together."""

import uuid
from collections.abc import Mapping
from datetime import datetime
from typing import Any, Protocol

from ._encoding import DEFAULT_PARTITION, array, count, encode, message, milliseconds, name, present
from ._errors import Invalid, QueenError, rollback


class Guard(Protocol):
    """A lock of either client."""

    @property
    def guard(self) -> Mapping[str, object]: ...


class Transaction:
    """Writes that `commit` applies atomically. Each value is encoded when it is added."""

    def __init__(self) -> None:
        self._operations: list[bytes] = []
        self._kv: list[bytes] = []
        self._timers: list[bytes] = []

    def push(
        self,
        queue: str,
        data: object,
        *,
        partition: str = DEFAULT_PARTITION,
        transaction_id: str | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        """Adds a message. If the partition already has its `transaction_id`, the transaction is rolled back."""
        item = message(queue, data, partition, headers)
        if transaction_id is not None:
            item["transactionId"] = name("transaction_id", transaction_id)
        self._operations.append(encode({"type": "push", "items": [item]}))

    def put(self, namespace: str, key: str, value: object, *, ttl: int | None, expect: int | None = None) -> None:
        """Sets a key for `ttl` seconds, or forever if that is None.

        With `expect`, the transaction commits only if the key has that version. 0 means that it does not exist.
        """
        self._write("put", namespace, key, value=value, **_expiry(ttl), **_condition(expect))

    def incr(self, namespace: str, key: str, delta: float = 1, *, ttl: int | None) -> None:
        """Adds to a counter. If the key holds something else, the transaction is rolled back."""
        self._write("incr", namespace, key, delta=delta, required=True, **_expiry(ttl))

    def delete(self, namespace: str, key: str, *, expect: int | None = None) -> None:
        """Deletes a key."""
        self._write("delete", namespace, key, **_condition(expect))

    def guard(self, lock: Guard) -> None:
        """Commits the transaction only if the lock is held, and has not been renewed since this call."""
        self._kv.append(encode(lock.guard))

    def schedule(
        self,
        queue: str,
        key: str,
        data: object,
        *,
        delay: float | None = None,
        at: datetime | None = None,
        cron: str | None = None,
        timezone: str | None = None,
        partition: str = DEFAULT_PARTITION,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        """Sets or replaces a timer, which pushes `data` after `delay` seconds, `at` a time, or on a `cron` schedule."""
        if [delay, at, cron].count(None) != 2:
            raise Invalid("a timer needs exactly one of delay, at and cron")
        if at is not None and at.utcoffset() is None:
            raise Invalid(f"the time {at} has no time zone")
        when = present(
            delayMs=None if delay is None else milliseconds("delay", delay),
            deliverAt=at and at.isoformat(),
            cron=cron,
            timezone=timezone,
            # A recurring timer derives its IDs from its key, so that scheduling it again changes nothing.
            txn=uuid.uuid4().hex if cron is None else None,
        )
        timer = {"op": "schedule", "timerKey": name("key", key), "payloadEncoding": "json", **when}
        self._timers.append(encode(timer | message(queue, data, partition, headers)))

    def cancel_timer(self, queue: str, key: str) -> None:
        """Cancels a timer, if it is pending."""
        self._timers.append(encode({"op": "cancel", "queue": name("queue", queue), "timerKey": name("key", key)}))

    def _write(self, op: str, namespace: str, key: str, **fields: object) -> None:
        self._kv.append(encode({"op": op, "ns": namespace, "key": name("key", key), **fields}))


def has_writes(transaction: Transaction) -> bool:
    return bool(transaction._operations or transaction._kv or transaction._timers)


def body(
    transaction: Transaction, idempotency_key: str | None = None, ack: Mapping[str, object] | None = None
) -> bytes:
    acks = [encode({"type": "ack", **ack})] if ack else []
    lists = {b"operations": acks + transaction._operations, b"kv": transaction._kv, b"timers": transaction._timers}
    fields = [b'"%s":%s' % (field, array(items)) for field, items in lists.items() if items]
    # An ack succeeds only once, so it needs no key, whose outcome the broker would have to keep.
    if not ack:
        key = uuid.uuid4().hex if idempotency_key is None else name("idempotency_key", idempotency_key)
        fields.append(b'"idempotencyKey":%s' % encode(key))
    return b"{%s}" % b",".join(fields)


def parse(result: Any) -> list[dict[str, Any]] | QueenError:
    """The results of a committed transaction, or the reason for its rollback."""
    return list(result["results"]) if result["success"] else rollback(result["reason"], result["error"])


def _expiry(ttl: int | None) -> dict[str, object]:
    return {"forever": True} if ttl is None else {"ttlSeconds": count("ttl", ttl)}


def _condition(expect: int | None) -> dict[str, object]:
    return {} if expect is None else {"expect": expect, "required": True}

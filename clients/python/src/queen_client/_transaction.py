"""Collects writes that are committed together."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Protocol, TypeVar, Unpack

from . import _merging
from ._batch_writes import BatchWrite, enqueue_operation, merged
from ._drafts import Draft, replaced_name
from ._encoding import DEFAULT_PARTITION, array, count, due, encode, milliseconds, name, present, route
from ._errors import Invalid, QueenError, rollback
from ._job_address import JobAddress
from ._key_order import Name
from ._kinds import EnqueueOptions, JobKind, P
from ._message import NO_HOOKS, Hooks, Message, chosen_id, new_id, new_message
from ._permits import Permit
from ._version import VersionCheck

T = TypeVar("T")

PATH = route("transaction")
BATCH_PATH = route("transaction", "batch")
# The most that one request takes.
TRANSACTIONS_MAX = 256


class Guard(Protocol):
    """A lock of either client."""

    @property
    def guard(self) -> Mapping[str, object]: ...


class TimerKey(str):
    """The key of a delayed push's timer. `transaction_id` is the ID that its message will have."""

    transaction_id: str


class Transaction:
    """Writes that `commit` applies atomically. Each value is encoded when it is added.

    `client.transaction()` creates one that uses the client's encoder and middleware.
    """

    _hooks = NO_HOOKS
    # Only a job is ever closed.
    _is_closed = False
    # Every lock that guards it.
    _guards: Sequence[Permit] = ()
    _has_guard = False
    # The encoded progress or checkpoint that is committed with it.
    _job = b""
    _needs_key = True

    def __init__(self) -> None:
        self._operations: list[bytes | BatchWrite] = []
        self._kv: list[bytes] = []
        self._timers: list[bytes] = []
        # The keys and timers that it names.
        self._names: list[Name] = []
        # The locks that are renewed in the background. Their guards are added at the commit.
        self._permits: list[Permit] = []
        # The jobs of a kind, in order.
        self._enqueued: list[tuple[JobKind[Any, Any], JobAddress]] = []

    def enqueue(self, kind: JobKind[P, Any], payload: P, **options: Unpack[EnqueueOptions]) -> str:
        """Adds a job of a kind, and returns its ID. A duplicate is skipped, and the other writes are committed."""
        return self._enqueue(kind, Draft(self._hooks, kind, payload, options))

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
    ) -> None:
        """Adds a message. If the partition already has its `transaction_id`, the transaction is rolled back."""
        chosen = chosen_id(transaction_id)
        message = new_message(queue, data, partition, chosen, headers, spread, key=key, partitions=partitions)
        with self._hooks.pushing(message):
            item = message.fields() | present(transactionId=transaction_id)
            self._add(self._operations, b'{"type":"push","items":[%s]}' % self._hooks.encode_message(item))

    def push_later(
        self,
        queue: str,
        data: object,
        *,
        delay: float | None = None,
        at: datetime | None = None,
        debounce: str | None = None,
        max_wait: float | None = None,
        partition: str = DEFAULT_PARTITION,
        headers: Mapping[str, str] | None = None,
        spread: bool = False,
        key: str | None = None,
        partitions: int | None = None,
        transaction_id: str | None = None,
    ) -> TimerKey:
        """Adds a message that is pushed after `delay` seconds or `at` a time. Returns the key of its timer.

        It replaces a pending message that has the same queue, partition and `debounce` name. With `max_wait`, it is
        pushed at most that many seconds after the first of those.
        """
        if (delay is None) == (at is None):
            raise Invalid("give exactly one of delay and at")
        if max_wait is not None and (debounce is None or delay is None):
            raise Invalid("max_wait needs debounce and delay")
        longest = present(maxWaitMs=None if max_wait is None else milliseconds("max_wait", max_wait))
        generated = new_id()
        chosen = generated if transaction_id is None else name("transaction_id", transaction_id)
        spread_by = chosen if debounce is None else name("debounce", debounce)
        message = new_message(queue, data, partition, spread_by, headers, spread, key=key, partitions=partitions)
        # A token that is limited to some partitions needs a key of this form, without a further slash.
        own = generated if debounce is None else "debounce:" + debounce.replace("%", "%25").replace("/", "%2F")
        timer = TimerKey(f"{message.partition}/{own}")
        timer.transaction_id = chosen
        self._schedule(timer, message, due(delay, at) | longest | {"txn": chosen})
        return timer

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
        """Commits the transaction only if the lock is held."""
        permit, self._has_guard = getattr(lock, "_permit", None), True
        if isinstance(permit, Permit):
            # Its token is read at the commit, because a `with` block may renew it before that.
            self._add(self._permits, permit)
            self._guards = (*self._guards, permit)
        else:
            self._add(self._kv, encode(lock.guard))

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
        # A recurring timer derives its IDs from its key, so scheduling it again changes nothing.
        when = due(delay, at) | present(cron=cron, timezone=timezone, txn=new_id() if cron is None else None)
        self._schedule(key, Message(queue, data, partition, dict(headers or {})), when)

    def cancel_timer(self, queue: str, key: str) -> None:
        """Cancels a timer, if it is pending."""
        self._change_timer("cancel", queue, key)

    def _enqueue(self, kind: JobKind[Any, Any], draft: Draft, **more: Any) -> str:
        with self._hooks.pushing(draft.message):
            job = draft.fields() | {"transactionId": draft.id, **more}
            self._add(self._operations, enqueue_operation(self._hooks.encode_message(job)))
            self._enqueued.append((kind, draft.address(job)))
            if replaced := replaced_name(job):
                self._names.append(("jobs", job["queue"], repr((job.get("key"), job["kind"], replaced))))
        return draft.id

    def _change_timer(self, op: str, queue: str, key: str, **fields: object) -> None:
        timer = {"op": op, "queue": name("queue", queue), "timerKey": name("key", key), **fields}
        self._add(self._timers, encode(timer))
        self._names.append(("timers", queue, key))

    def _schedule(self, key: str, message: Message, when: Mapping[str, object]) -> None:
        timer = {"op": "schedule", "timerKey": name("key", key), "payloadEncoding": "json", **when}
        with self._hooks.pushing(message):
            self._add(self._timers, self._hooks.encode_message(timer | message.fields(recurs="cron" in when)))
            self._names.append(("timers", message.queue, key))

    def _write(self, op: str, namespace: str, key: str, **fields: object) -> None:
        self._add(self._kv, self._hooks.encode({"op": op, "ns": namespace, "key": name("key", key), **fields}))
        self._names.append(("kv", str(namespace), key))

    def _add(self, writes: list[T], write: T) -> None:
        if self._is_closed:
            raise Invalid("the job's handler has returned: wait for the work that adds writes")
        writes.append(write)


def has_writes(transaction: Transaction) -> bool:
    return bool(transaction._operations or transaction._kv or transaction._timers or transaction._permits)


def move_writes(source: Transaction, target: Transaction) -> Transaction:
    """Puts them before those of `target`. The locks guard both transactions."""
    for field in ("_operations", "_kv", "_timers", "_names", "_enqueued"):
        getattr(target, field)[:0] = getattr(source, field)
        getattr(source, field).clear()
    target._permits = target._permits or list(source._permits)
    return target


def version_check(transaction: Transaction) -> VersionCheck:
    return VersionCheck.ENQUEUE if transaction._enqueued else VersionCheck.STRICT


def count_of_writes(transaction: Transaction) -> int:
    return len(transaction._operations) + len(transaction._kv) + len(transaction._timers)


def size(transaction: Transaction) -> int:
    return sum(map(len, transaction._operations + transaction._kv + transaction._timers))


def with_hooks(hooks: Hooks) -> Transaction:
    transaction = Transaction()
    transaction._hooks = hooks
    return transaction


def body(
    transaction: Transaction, idempotency_key: str | None = None, ack: Sequence[Mapping[str, object]] = ()
) -> bytes:
    acks = [encode({"type": "ack", **fields}) for fields in ack]
    guards = [encode(permit.grant["guard"]) for permit in transaction._permits]
    kv, timers = guards + transaction._kv, transaction._timers
    if ack or transaction._job:
        kv, timers = _merging.keys(kv), _merging.timers(timers)
    lists = {b"operations": acks + merged(transaction._operations), b"kv": kv, b"timers": timers}
    fields = [b'"%s":%s' % (field, array(items)) for field, items in lists.items() if items]
    if transaction._job:
        fields.append(b'"job":%s' % transaction._job)
    # An ack succeeds only once, so it needs no key, whose outcome the broker would have to keep.
    if not ack and transaction._needs_key:
        key = new_id() if idempotency_key is None else name("idempotency_key", idempotency_key)
        fields.append(b'"idempotencyKey":%s' % encode(key))
    return b"{%s}" % b",".join(fields)


def parse(result: Any) -> list[dict[str, Any]] | QueenError:
    """The results of a committed transaction, or the reason for its rollback."""
    return list(result["results"]) if result["success"] else rollback(result["reason"], result["error"])


def _expiry(ttl: int | None) -> dict[str, object]:
    return {"forever": True} if ttl is None else {"ttlSeconds": count("ttl", ttl)}


def _condition(expect: int | None) -> dict[str, object]:
    return {} if expect is None else {"expect": expect, "required": True}

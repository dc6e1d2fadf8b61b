"""Keys, locks, timers and dead letters."""

import random
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from time import monotonic
from typing import TYPE_CHECKING, Any, Self, TypedDict, Unpack

from . import _lock_waits, _permits, _transaction
from ._dead_letter_pages import OldestFirst, Page, Row
from ._encoding import DEFAULT_PARTITION, Query, count, encode, name, present, route, seconds, with_query
from ._errors import Conflict, NotFound
from ._job import RUNNING, WaitForRoom
from ._message import new_id
from ._round_trip import check_repair
from ._transaction import Transaction
from ._transport import Progress, Request, Response, Transport
from ._version import VersionCheck

if TYPE_CHECKING:
    from ._core import Cores

# Longer than the pauses of a job that waits for the locks which the retry frees.
_DEADLOCK_DELAY = 0.5


@dataclass(frozen=True, slots=True)
class Entry:
    key: str
    value: Any
    version: int


@dataclass(frozen=True, slots=True)
class FailedMessage:
    """A dead letter."""

    id: str
    partition: str
    group: str
    transaction_id: str
    data: Any
    headers: dict[str, str]
    error: str
    failed_at: datetime

    @property
    def kind(self) -> str | None:
        return self.headers.get("kind")


class DeadLetterFilter(TypedDict, total=False):
    """Selects dead letters by their `group`, a customer's `key`, a part of their `error`, or a filter as in `where`.

    `batch` is the `part_of` of a batch's parts.
    """

    group: str | None
    key: str | None
    error: str | None
    where: str | None
    batch: str | None


async def _read(transport: Transport, **fields: object) -> Response[dict[str, Any]]:
    body = encode([present(**fields)])
    return await transport.send(Request("POST", route("kv"), body, lambda body: dict(body["results"][0])))


class _Api:
    def __init__(self, cores: "Cores") -> None:
        self._cores = cores

    @property
    def _transport(self) -> Transport:
        return self._cores().transport

    def _writes(self) -> Transaction:
        return _transaction.with_hooks(self._cores().settings.hooks)


class AsyncKv(_Api):
    """The key-value store. Writes are transactions, because only those have an idempotency key."""

    async def get(self, namespace: str, key: str) -> Entry | None:
        row = (await _read(self._transport, op="get", ns=namespace, key=key)).value
        return Entry(key, row["value"], row["version"]) if row["found"] else None

    async def scan(self, namespace: str, prefix: str) -> list[Entry]:
        """Returns the keys that start with `prefix`, in byte order."""
        entries: list[Entry] = []
        after = None
        while True:
            page = (await _read(self._transport, op="getPrefix", ns=namespace, prefix=prefix, after=after)).value
            entries += [Entry(row["key"], row["value"], row["version"]) for row in page["rows"]]
            if (after := page["nextAfter"]) is None:
                return entries

    async def put(self, namespace: str, key: str, value: object, *, ttl: int | None, expect: int | None = None) -> int:
        """Sets a key for `ttl` seconds, or forever if that is None, and returns its new version.

        Raises `Conflict` if `expect` is not the key's version. 0 means that the key does not exist.
        """
        writes = self._writes()
        writes.put(namespace, key, value, ttl=ttl, expect=expect)
        return int((await self._cores().commits.commit(writes))[0]["version"])

    async def incr(self, namespace: str, key: str, delta: float = 1, *, ttl: int | None) -> float:
        """Adds to a counter, and returns its new value."""
        writes = self._writes()
        writes.incr(namespace, key, delta, ttl=ttl)
        value: float = (await self._cores().commits.commit(writes))[0]["value"]
        return value

    async def delete(self, namespace: str, key: str, *, expect: int | None = None) -> bool:
        """Returns whether the key existed."""
        writes = self._writes()
        writes.delete(namespace, key, expect=expect)
        return bool((await self._cores().commits.commit(writes))[0]["applied"])


class AsyncLock(_Api):
    """A held lock. It expires after its TTL unless it is renewed, which its `with` block does."""

    def __init__(self, cores: "Cores", permit: _permits.Permit) -> None:
        super().__init__(cores)
        self._permit = permit

    @property
    def token(self) -> int:
        """The fencing token, which increases with every grant and renewal."""
        return int(self._permit.grant["token"])

    @property
    def guard(self) -> Mapping[str, object]:
        """The condition that `Transaction.guard` adds."""
        return dict(self._permit.grant["guard"])

    @property
    def is_lost(self) -> bool:
        """Whether a renewal has found the lock lost, or 80% of its TTL has passed without one."""
        return self._permit.is_lost()

    async def renew(self) -> bool:
        """Starts the TTL again. Returns false if the lock is lost."""
        return await self._permit.renew(self._transport)

    async def release(self) -> None:
        """Releases the lock, if it is still held. If it guards the caller's job, that ends first."""
        job = RUNNING.get()
        if not (job and job._defer_release(self._permit)):
            await self._permit.release(self._transport)

    async def __aenter__(self) -> Self:
        await self._enter()
        return self

    async def __aexit__(self, *raised: object) -> None:
        await self._leave(any(raised))

    async def _enter(self) -> None:
        if not await self._permit.keep_if_held(self._transport):
            await self.release()
            raise Conflict(f"the lock {self._permit.name!r} was lost before the start of its block", code="lock_lost")

    async def _leave(self, has_failed: bool) -> None:
        await self.release()
        if self.is_lost and not has_failed:
            raise Conflict(f"the lock {self._permit.name!r} was lost before the end of its block", code="lock_lost")


class AsyncLocks(_Api):
    async def acquire(
        self, name: str, *, ttl: int = 30, wait: float = 0, limit: int = 1, renew: bool = False
    ) -> AsyncLock | None:
        """Takes a lock for `ttl` seconds. Returns None if it still has `limit` holders after `wait` seconds.

        Its `with` block renews it, and raises `Conflict` if it was lost.
        With `renew`, it is also renewed outside a block.
        In a handler, it also counts as lost when the job is cancelled afterwards.
        A job that another lock guards gets `Retry` after at most `ttl` seconds, which prevents a deadlock and does not
        count towards `maxDeliveries`. That time doubles whenever it happens, until it exceeds `wait`.
        """
        # With the same owner, a repetition gets the permit of the first attempt.
        owner = new_id()
        fields = {"name": name, "owner": owner, "ttlSeconds": count("ttl", ttl), "limit": count("limit", limit)}
        end = monotonic() + seconds("wait", wait, allow_zero=True)
        job = None if (running := RUNNING.get()) is None or running._is_closed else running
        given_way = _lock_waits.take(job.message_id, name, job.attempt) if job else 0
        retry_at = monotonic() + _lock_waits.patience(ttl, given_way)
        fields["op"] = "acquire"
        while True:
            core, progress = self._cores(), Progress()
            try:
                response = await _permits.operate(core.transport, fields, progress=progress)
            except BaseException as error:
                if progress.is_uncertain and not isinstance(error, GeneratorExit):
                    core.lost_locks.release(name, owner, ttl, fields)
                raise
            if response.value["acquired"]:
                permit = _permits.Permit(name, owner, ttl, response)
                permit.job = None if job is None or job.cancelled.is_set() else job
                if renew:
                    permit.keep(self._transport)
                return AsyncLock(self._cores, permit)
            # The job would wait for its own end.
            is_own = job is not None and sum(it.name == name for it in set(job._releases)) >= limit
            if is_own or monotonic() >= end:
                return None
            if job and monotonic() >= retry_at and job._is_guarded():
                _lock_waits.give_way(job.message_id, name, given_way)
                cause = TimeoutError(f"the job gave up its locks, because it has waited too long for the lock {name!r}")
                raise WaitForRoom(_DEADLOCK_DELAY, str(cause)) from cause
            await self._transport.runtime.sleep(min(random.uniform(0.05, 0.25), end - monotonic()))


class AsyncTimers(_Api):
    async def schedule(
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
    ) -> datetime:
        """Sets or replaces a timer, like `Transaction.schedule`, and returns when it is due."""
        writes = self._writes()
        writes.schedule(
            queue, key, data, delay=delay, at=at, cron=cron, timezone=timezone, partition=partition, headers=headers
        )
        return datetime.fromisoformat((await self._cores().commits.commit(writes))[0]["deliverAt"])

    async def cancel(self, queue: str, key: str) -> bool:
        """Returns whether the timer was pending."""
        writes = self._writes()
        writes.cancel_timer(queue, key)
        return bool((await self._cores().commits.commit(writes))[0]["status"] == "cancelled")

    async def run(self, queue: str, key: str) -> str | None:
        """Fires a timer now. Returns its job's ID, or None without a timer. A recurring one keeps its schedule."""
        writes = self._writes()
        writes._change_timer("run", queue, key, txn=new_id())
        result = (await self._cores().commits.commit(writes))[0]
        return str(result["txn"]) if result["status"] == "due" else None


class AsyncDeadLetters(_Api):
    async def list(
        self, queue: str, *, limit: int = 100, offset: int = 0, **filters: Unpack[DeadLetterFilter]
    ) -> list[FailedMessage]:
        """Returns one page of dead letters, the most recent first."""
        query: Query = {**_selection(queue, **filters), "limit": limit, "offset": offset}
        return list(await self._call("GET", route("dlq"), query, lambda it: [*map(_dead_letter, it["messages"])]))

    async def iterate(self, queue: str, **filters: Unpack[DeadLetterFilter]) -> AsyncIterator[FailedMessage]:
        """Yields the dead letters that exist now, the oldest first. So a replay of each keeps a partition's order."""
        pages = self._pages(queue, filters)
        while rows := await pages.next():
            for row in rows:
                yield _dead_letter(row)

    def _pages(self, queue: str, filters: DeadLetterFilter) -> OldestFirst:
        selection = _selection(queue, **filters)
        return OldestFirst(lambda query: self._call("GET", route("dlq"), {**selection, **query}, _parse_page))

    async def replay(
        self, dead_letter_id: str, *, failed_group_only: bool | None = None, payload: object = ..., fresh: bool = False
    ) -> None:
        """Appends the message to its partition again, and deletes the dead letter. See also `replay_all`.

        With a new `payload`, the copy keeps its ID and its kind, and only the group that failed receives it.
        The job continues from its checkpoint, unless it is `fresh`.
        """
        path = route("dlq", name("dead_letter_id", dead_letter_id), "replay")
        options = present(failedGroupOnly=failed_group_only, fresh=fresh or None)
        request = Request("POST", path, encode(options), lambda body: body["replayedAs"])
        if payload is not ...:
            check_repair(hooks := self._cores().settings.hooks, payload)
            request.body = hooks.encode_message({"payload": payload, **options})
            request.version_check = VersionCheck.STRICT
        if fresh:
            request.version_check = VersionCheck.ENQUEUE
        try:
            await self._transport.call(request)
        except NotFound as error:
            # An attempt whose response was lost has replayed it.
            if not error.may_have_taken_effect:
                raise

    async def replay_all(
        self,
        queue: str,
        *,
        failed_group_only: bool | None = None,
        fresh: bool = False,
        **filters: Unpack[DeadLetterFilter],
    ) -> int:
        """Replays the dead letters that exist now, each partition in order, and returns their number.

        The filters only select dead letters. For `key`, the queue needs a separator.
        With `failed_group_only`, each is delivered only to the group in which it failed.
        Its default is true in a queue with the `recommended` preset or compaction, and otherwise false.
        Each job continues from its checkpoint, unless they are `fresh`.
        """
        options: Query = {**_selection(queue, **filters), "failedGroupOnly": failed_group_only, "fresh": fresh or None}

        async def send(**query: str | bool) -> Any:
            path, both = route("dlq", "replay"), {**options, **query}
            return await self._call("POST", path, both, lambda body: (body["matched"], body["remaining"], body["to"]))

        # With a fixed end, a repetition does not replay the messages that have failed again meanwhile.
        matched, remaining, end = await send(dryRun=True)
        while remaining:
            _, remaining, _ = await send(to=end)
        return int(matched)

    async def delete_all(self, queue: str, **filters: Unpack[DeadLetterFilter]) -> int:
        """Deletes the dead letters that exist now, and returns their number."""
        if not (newest := await self.list(queue, limit=1, **filters)):
            return 0
        query = {**_selection(queue, **filters), "to": (newest[0].failed_at + timedelta(microseconds=1)).isoformat()}
        return int(await self._call("DELETE", route("dlq"), query, lambda body: body["deleted"]))

    async def _call(self, method: str, path: str, query: Query, parse: Callable[[Any], Any]) -> Any:
        request = Request(method, with_query(path, query), b"" if method == "POST" else None, parse)
        if query.get("fresh") or "batch" in query:
            request.version_check = VersionCheck.ENQUEUE
        elif "error" in query or "where" in query:
            request.version_check = VersionCheck.STRICT
        return await self._transport.call(request)


def _selection(
    queue: str,
    group: str | None = None,
    key: str | None = None,
    error: str | None = None,
    where: str | None = None,
    batch: str | None = None,
) -> dict[str, str]:
    return present(
        queue=name("queue", queue),
        consumerGroup=None if group is None else name("group", group),
        key=None if key is None else name("key", key),
        error=None if error is None else name("error", error),
        where=None if where is None else name("where", where),
        batch=None if batch is None else name("batch", batch),
    )


def _parse_page(body: Any) -> Page:
    return Page(list(body["messages"]), int(body["total"]))


def _dead_letter(row: Row) -> FailedMessage:
    return FailedMessage(
        id=row["id"],
        partition=row["partition"],
        group=row["consumerGroup"],
        transaction_id=row["transactionId"],
        data=row["data"],
        headers=row.get("headers") or {},
        error=row["errorMessage"],
        failed_at=datetime.fromisoformat(row["failedAt"]),
    )

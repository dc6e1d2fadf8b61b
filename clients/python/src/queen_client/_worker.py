"""Pops messages, runs a handler for each, and acknowledges them (rules W1 to W10)."""

import asyncio
import inspect
import math
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from time import monotonic
from typing import Any, Literal, TypedDict, TypeVar

from . import _tracing, _transaction
from ._encoding import count, encode, milliseconds, name, present, route, with_query
from ._errors import Conflict, Forbidden, Invalid, NotFound, QueenError, Unauthorized, Unavailable
from ._job import DeadLetter, Job, Retry
from ._lease import Claim, Lease
from ._tasks import Tasks
from ._transport import Backoff, Request, Response, Transport, log

T = TypeVar("T")
Start = Literal["earliest", "latest"] | datetime

_PARTITIONS_MAX = 64
_BATCH_MAX = 10_000
_ACK_REQUESTS_MAX = 2
_ERROR_BYTES_MAX = 8192
_ACK_REQUEST_BYTES = 1 << 20
# A stop waits this long for the pop in flight. If the broker has already responded, closing the connection would leave
# the messages leased.
_POLL_GRACE = 0.25
# The shortest time from one empty pop to the next. A node that is stopping responds at once.
_POLL_INTERVAL = 0.1


class WorkerOptions(TypedDict, total=False):
    """Options of a worker, with their defaults."""

    concurrency: int
    """Partitions that are processed at once (1)."""
    prefetch: int
    """Messages that a pop takes from each partition (1)."""
    lease: int
    """Length of a lease in seconds (30). It is renewed while a handler runs."""
    where: str | None
    """The group's filter."""
    start: Start
    """Where a new group starts ("earliest")."""


@dataclass(frozen=True, slots=True)
class _Popped:
    lease_id: str
    is_filtered: bool
    partitions: dict[str, deque[Job]]


@dataclass(frozen=True, slots=True)
class _Ack:
    fields: dict[str, object]
    lease: Lease
    frees_slot: bool
    is_accepted: asyncio.Future[bool]


class AsyncWorker:
    """Processes a queue for a consumer group. `AsyncClient.worker` creates it."""

    def __init__(
        self,
        transport: Transport,
        running: set["AsyncWorker"],
        queue: str,
        group: str,
        handler: Callable[[Job], Awaitable[object]],
        *,
        batch_size: int,
        is_interruptible: bool,
        concurrency: int = 1,
        prefetch: int = 1,
        lease: int = 30,
        where: str | None = None,
        start: Start = "earliest",
    ) -> None:
        if not callable(handler):
            raise Invalid(f"the handler must be a function, not {handler!r}")
        self._transport = transport
        self._running = running
        self._queue = name("queue", queue)
        self._group = name("group", group)
        self._handler = handler
        self._batch_size = batch_size
        self._is_interruptible = is_interruptible
        self._prefetch = count("prefetch", prefetch, _BATCH_MAX)
        self._lease = count("lease", lease)
        self._query = {"consumerGroup": group, "leaseSeconds": lease, "perPartition": prefetch, **_start(start)}
        self._query |= present(where=None if where is None else name("where", where))
        self._is_filtered = where is not None
        # Slots that have no claim, and for which no request is popping.
        self._free = count("concurrency", concurrency)
        self._changed = asyncio.Event()
        # The newest claim of each partition, and its task.
        self._claims: dict[str, tuple[Claim, asyncio.Task[None]]] = {}
        self._acks: deque[_Ack] = deque()
        self._ack_requests = 0
        self._tasks = Tasks(self._fail)
        self._error: BaseException | None = None
        self._has_started = False
        self._stopping = asyncio.Event()
        self._stopped = asyncio.Event()

    async def run(self) -> None:
        """Works until `stop` is called. Raises an error only if the broker refuses the worker for good.

        Cancelling this call, as `asyncio.run` does on Ctrl-C, stops the worker gracefully. Cancelling it again cancels
        the handlers.
        """
        if self._has_started:
            raise RuntimeError("a worker can run only once")
        self._has_started = True
        self._running.add(self)
        poll = self._tasks.spawn(self._poll())
        try:
            await self._stopping.wait()
        finally:
            self.stop()
            try:
                await asyncio.wait([poll], timeout=_POLL_GRACE)
                while not poll.done():
                    # Repeated, because httpx can lose a cancellation while it connects.
                    poll.cancel()
                    await asyncio.wait([poll], timeout=_POLL_GRACE)
                await self._tasks.join()
            finally:
                for claim, _ in list(self._claims.values()):
                    claim.lease.end()
                self._tasks.cancel()
                self._running.discard(self)
                self._stopped.set()
        if self._error:
            raise self._error

    def stop(self) -> None:
        """Starts a graceful stop: `run` returns when running handlers have finished and the rest is released."""
        self._stopping.set()
        self._changed.set()

    def _is_in_handler(self) -> bool:
        return any(claim.handler is asyncio.current_task() for claim, _ in self._claims.values())

    def _fail(self, error: BaseException) -> None:
        self._error = self._error or error
        self.stop()

    def _add_slots(self, slots: int) -> None:
        self._free += slots
        self._changed.set()

    def _pop_query(self, slots: int) -> dict[str, Any]:
        return {**self._query, "partitions": slots, "batch": min(slots * self._prefetch, _BATCH_MAX)}

    def _parse_pop(self, body: Any) -> _Popped | None:
        if body is None:
            return None
        partitions: dict[str, deque[Job]] = {}
        for message in body["messages"]:
            partitions.setdefault(message["partitionId"], deque()).append(Job(self._queue, message))
        return _Popped(body["leaseId"] if partitions else "", bool(body.get("filtered")), partitions)

    async def _poll(self) -> None:
        # The poll ends before a renewal is due, so that a message that arrives in it can start at once.
        wait = min(max(self._lease * 0.3, 1.0), 20.0)
        while not self._stopping.is_set():
            if self._free <= 0:
                self._changed.clear()
                await self._changed.wait()
                continue
            slots = min(self._free, _PARTITIONS_MAX if self._batch_size > 1 else 1)
            query = self._pop_query(slots) | {"wait": True, "timeout": int(wait * 1000)}
            path = with_query(route("pop", "queue", self._queue), query)
            self._free -= slots
            request = Request("GET", path, None, self._parse_pop, self._transport.timeout + wait)
            response = await self._transport.send(request, math.inf)
            self._receive(response.value, response.sent_at)
            self._add_slots(slots)
            if not (response.value and response.value.partitions):
                await asyncio.sleep(response.sent_at + _POLL_INTERVAL - monotonic())

    def _receive(self, popped: _Popped | None, requested: float) -> None:
        if popped is None:
            return
        self._is_filtered |= popped.is_filtered
        if not popped.partitions:
            return
        if self._is_filtered and not popped.is_filtered:
            message = f"the group {self._group!r} has lost its filter, or the broker does not support filters"
            self._fail(Conflict(message, code="where_mismatch"))
        lease = Lease(self._transport, self._tasks, popped.lease_id, self._lease, requested)
        for partition_id, jobs in popped.partitions.items():
            claim = Claim(partition_id, lease, jobs)
            lease.claims.add(claim)
            self._free -= 1
            self._claims[partition_id] = claim, self._tasks.spawn(self._work(claim, self._claims.get(partition_id)))

    async def _work(self, claim: Claim, previous: tuple[Claim, asyncio.Task[None]] | None) -> None:
        lease = claim.lease
        try:
            if previous:
                # Its lease has ended, or the broker would not have delivered the partition again.
                previous[0].cancel()
                await asyncio.wait([previous[1]])
            while claim.jobs and await lease.confirm() and not (claim.is_cancelled or self._stopping.is_set()):
                outcome = await self._handle(claim)
                if outcome is not None and claim.is_cancelled:
                    log.warning("%r was cancelled because its lease is ending", claim.jobs[0])
                    break
                if not await self._settle(claim, outcome):
                    break
        finally:
            if self._claims[claim.partition_id][0] is claim:
                del self._claims[claim.partition_id]
            self._add_slots(1)
            lease.claims.discard(claim)
            lease.has_leftovers |= bool(claim.jobs)
            if not lease.claims:
                lease.end()
                # A cancelled handler's lease expires instead, so that its attempt counts towards `maxDeliveries`.
                is_released = self._stopping.is_set() or not lease.has_cancelled_handler
                if lease.has_leftovers and is_released and not self._stopped.is_set():
                    self._tasks.spawn(lease.release())

    async def _handle(self, claim: Claim) -> BaseException | None:
        """Runs the handler for the claim's first job, and returns what it raised."""
        job = claim.running = claim.jobs[0]
        task = asyncio.create_task(self._call_handler(job))
        claim.handler = task if self._is_interruptible else None
        try:
            await asyncio.wait([task])
        finally:
            # It is still running only if the worker has been told to stop at once.
            task.cancel()
            claim.running = claim.handler = None
        return asyncio.CancelledError() if task.cancelled() else task.result()

    async def _call_handler(self, job: Job) -> BaseException | None:
        try:
            with _tracing.consumer_span(self._queue, self._group, job.partition, job.transaction_id, job.headers):
                try:
                    pending = self._handler(job)
                    if not inspect.isawaitable(pending):
                        self._fail(Invalid("the handler must be an async function: a plain one needs Client"))
                    result = await pending
                except Retry as retry:
                    return retry
                # Returning an outcome instead of raising it must not complete the message.
                return result if isinstance(result, Retry | DeadLetter) else None
        except (asyncio.CancelledError, GeneratorExit, KeyboardInterrupt, SystemExit):
            raise
        except BaseException as error:
            return error

    async def _settle(self, claim: Claim, outcome: BaseException | None) -> bool:
        """Acknowledges the claim's first job. Returns whether the next one may start."""
        job = claim.jobs[0]
        fields: dict[str, object] = {
            "transactionId": job.transaction_id,
            "partitionId": claim.partition_id,
            "leaseId": claim.lease.id,
            "consumerGroup": self._group,
        }
        is_last = len(claim.jobs) == 1
        is_accepted = None
        claim.is_acking = True
        if outcome is None and _transaction.has_writes(job):
            try:
                is_accepted = await self._commit(job, fields | _status(None), claim.lease, is_last)
            except (Invalid, Forbidden, NotFound, Conflict) as error:
                if error.code == "cluster_version":
                    # No message is at fault, so none may use up its retries.
                    self._fail(error)
                    claim.is_acking = False
                    return False
                outcome = error
        if is_accepted is None:
            if isinstance(outcome, DeadLetter):
                log.warning("%r becomes a dead letter: %s", job, outcome.reason)
            elif outcome is not None and not isinstance(outcome, Retry):
                log.warning("%r failed", job, exc_info=outcome)
            future = asyncio.get_running_loop().create_future()
            self._acks.append(_Ack(fields | _status(outcome), claim.lease, is_last or outcome is not None, future))
            if self._ack_requests < _ACK_REQUESTS_MAX or self._batch_size == 1:
                self._ack_requests += 1
                self._tasks.spawn(self._send_acks())
            is_accepted = await future
        claim.is_acking = False
        if not is_accepted:
            log.warning("the ack of %r was not confirmed, so the message may be delivered again", job)
        elif outcome is None:
            claim.jobs.popleft()
        else:
            claim.jobs.clear()
        return is_accepted

    async def _commit(self, job: Job, ack: dict[str, object], lease: Lease, frees_slot: bool) -> bool:
        body = _transaction.body(job, ack=ack)
        request = Request("POST", route("transaction"), body, _transaction.parse)
        result = await self._send_and_pop(request, "transaction", int(frees_slot), [lease])
        if isinstance(result, QueenError) and result.code != "rejected_ack":
            raise result
        return isinstance(result, list)

    async def _send_acks(self) -> None:
        try:
            while self._acks:
                batch: list[_Ack] = []
                size = 0
                while self._acks and len(batch) < self._batch_size and size < _ACK_REQUEST_BYTES:
                    batch.append(self._acks.popleft())
                    size += 256 + len(str(batch[-1].fields.get("error", "")))
                results = None
                try:
                    results = await self._send_batch(batch)
                except Exception as error:
                    self._fail(error)
                for ack, is_accepted in zip(batch, results or [False] * len(batch), strict=True):
                    if not ack.is_accepted.done():
                        ack.is_accepted.set_result(is_accepted)
        finally:
            self._ack_requests -= 1

    async def _send_batch(self, batch: list[_Ack]) -> list[bool] | None:
        def parse(results: Any) -> list[bool]:
            return [bool(result["success"]) for _, result in zip(batch, results, strict=True)]

        body = encode({"consumerGroup": self._group, "acknowledgments": [ack.fields for ack in batch]})
        request = Request("POST", route("ack", "batch"), body, parse)
        slots = sum(ack.frees_slot for ack in batch)
        return await self._send_and_pop(request, "ack", slots, [ack.lease for ack in batch])

    async def _send_and_pop(self, request: Request[T], kind: str, slots: int, leases: list[Lease]) -> T | None:
        """Sends acks, and pops for the slots that they free. Returns None if the leases ended without a response."""
        slots = 0 if self._stopping.is_set() else min(slots, _PARTITIONS_MAX)
        timeout = min(max(self._lease / 3, 1.0), self._transport.timeout)
        plain: Request[tuple[T, _Popped | None]]
        plain = Request("POST", request.path, request.body, lambda body: (request.parse(body), None), timeout)
        attempt = plain
        if slots:
            # `nextError` is not read: the long poll reports an error that persists.
            def parse(body: Any) -> tuple[T, _Popped | None]:
                return request.parse(body["result"]), self._parse_pop(body["next"])

            # Only the first attempt pops, because each repetition could lease more.
            path = with_query(route(kind, "pop", self._queue), self._pop_query(slots))
            attempt = Request("POST", path, request.body, parse, timeout, then=plain)
        self._free -= slots
        try:
            response = await self._persist(attempt, plain, leases)
            if response is None:
                return None
            self._receive(response.value[1], response.sent_at)
            return response.value[0]
        finally:
            self._add_slots(slots)

    async def _persist(self, request: Request[T], plain: Request[T], leases: list[Lease]) -> Response[T] | None:
        while True:
            try:
                return await self._transport.send(request, monotonic() + self._lease, Backoff(min(self._lease / 4, 5)))
            except Unavailable:
                if self._stopping.is_set() or not any(lease.may_be_live() for lease in leases):
                    return None
            except QueenError as error:
                # The refusal can concern only the pop.
                if request is plain or isinstance(error, Unauthorized):
                    raise
            request = plain


def _start(start: Start) -> dict[str, str]:
    if isinstance(start, datetime) and start.utcoffset() is not None:
        return {"subscriptionFrom": start.isoformat()}
    if start in ("earliest", "latest"):
        return {"subscriptionMode": "all" if start == "earliest" else "new"}
    raise Invalid(f'start must be "earliest", "latest" or a datetime with a time zone, not {start!r}')


def _status(outcome: BaseException | None) -> dict[str, object]:
    if outcome is None:
        return {"status": "completed"}
    if isinstance(outcome, Retry):
        delay = milliseconds("delay", outcome.delay)
        return present(status="retry", delayMs=delay, delayKey=outcome.whole_key or None)
    is_dead = isinstance(outcome, DeadLetter)
    try:
        text = str(outcome) if is_dead else f"{type(outcome).__name__}: {outcome}"
    except Exception:
        text = type(outcome).__name__
    text = text.encode(errors="replace")[:_ERROR_BYTES_MAX].decode(errors="ignore")
    return {"status": "dlq" if is_dead else "failed", "error": text}

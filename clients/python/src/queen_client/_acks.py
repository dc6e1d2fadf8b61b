"""Sends a worker's acks. Concurrent acks share a request, which also pops for the slots that they free (rule W3)."""

import math
import traceback
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from time import monotonic
from typing import Any, Protocol, TypeVar

from . import _permits, _results, _transaction
from ._ack_parts import Part
from ._core import Core
from ._encoding import array, encode, milliseconds, present, route
from ._errors import QueenError, Unauthorized, Unavailable
from ._job import DeadLetter, Job, Retry, SplitBatch, UnknownKind, WaitForRoom
from ._lease import Claim
from ._lost_pops import LostPops
from ._options import WorkerSettings
from ._pops import PARTITIONS_MAX, Popped, Pops
from ._repeats import Repeats
from ._runtime import Tasks, Work, warn
from ._transaction import BATCH_PATH, PATH, TRANSACTIONS_MAX
from ._transport import PAUSE_MAX, Backoff, Progress, Request, Response, failure
from ._version import VersionCheck

T = TypeVar("T")

_REQUESTS_MIN = 2
_REQUEST_BYTES = 1 << 20
_ERROR_BYTES_MAX = 8192
# Of an error that is repeated for each job of a batch.
_REPEATED_ERROR_BYTES_MAX = 256
_CAUSES_MAX = 8
_ACK_PATH = route("ack", "batch")
# A larger transaction has a request of its own.
_SHARED_BYTES_MAX = 64 << 10
# The results of a commit that must be sent again: later with others, or at once and alone.
_DEFERRED = object()
_UNDECIDED = object()


@dataclass(slots=True, eq=False)
class Ack:
    claim: Claim
    # The claim's first job, or an earlier one that `pipeline_acks` has left without an ack.
    job: Job
    # What the handler raised.
    outcome: BaseException | None
    fields: dict[str, object]
    frees_slot: bool
    is_flush: bool = False
    # The same retry for the other jobs of an unordered batch.
    repeats: Sequence[dict[str, object]] = ()
    # When its commit first got a transient status.
    failing_since: float = math.inf


# Takes the next batch of a line, with at most so many acks.
_Take = Callable[[int], list[Ack]]


class Owner(Protocol):
    """The worker's side."""

    def is_stopping(self) -> bool: ...

    def may_pop(self) -> bool: ...

    def settled(self, ack: Ack, is_accepted: bool) -> None: ...

    def flushed(self, ack: Ack, is_accepted: bool) -> None: ...

    def committed(self, ack: Ack) -> None: ...

    def rolled_back(self, ack: Ack, error: QueenError) -> None: ...

    def receive(self, popped: Popped | None, requested: float) -> None: ...

    def fail(self, error: BaseException) -> None: ...


class _Line:
    """Acks or commits that wait for room in a request. One request frees no more slots than it can pop for."""

    def __init__(self, tasks: Tasks, batch_size: int, concurrency: int, send: Callable[[_Take], Work]) -> None:
        self._tasks = tasks
        self._batch_size = batch_size
        self.requests_max = max(_REQUESTS_MIN, -(-concurrency // PARTITIONS_MAX))
        self._send = send
        self._waiting: deque[tuple[Ack, int]] = deque()
        self._requests = 0
        self._is_sender_due = False

    def add(self, ack: Ack, size: int) -> None:
        self._waiting.append((ack, size))
        self._add_sender()

    def _add_sender(self, *, is_beside: bool = False) -> None:
        if self._batch_size == 1 or (self._requests < self.requests_max and not self._is_sender_due):
            self._requests += 1
            self._is_sender_due = True
            (self._tasks.spawn if is_beside else self._tasks.queue)(self._send_next())

    async def _send_next(self) -> None:
        try:
            await self._send(self._take)
        finally:
            self._requests -= 1
        if self._waiting and self._batch_size > 1:
            self._add_sender()

    def _take(self, count_max: int) -> list[Ack]:
        """Each sender calls it once."""
        self._is_sender_due = False
        batch: list[Ack] = []
        total = slots = 0
        count_max = min(count_max, self._batch_size)
        while self._waiting and len(batch) < count_max and total < _REQUEST_BYTES and slots < PARTITIONS_MAX:
            ack, size = self._waiting.popleft()
            batch.append(ack)
            total, slots = total + size, slots + ack.frees_slot
        if self._waiting and self._batch_size > 1:
            self._add_sender(is_beside=True)
        return batch


class Acks:
    def __init__(
        self, core: Core, settings: WorkerSettings, pops: Pops, lost: LostPops, tasks: Tasks, owner: Owner
    ) -> None:
        self._core = core
        self._settings = settings
        self._pops = pops
        self._lost = lost
        self._tasks = tasks
        self._owner = owner
        self._acks = _Line(tasks, core.settings.batch_size, settings.concurrency, self._send)
        self._commits = _Line(
            tasks, min(core.settings.batch_size, TRANSACTIONS_MAX), settings.concurrency, self._commit_next
        )
        # They wait outside the line, so that the commits of other jobs pass them (rule R14).
        self._deferred = Repeats[Ack](min(settings.lease / 4, PAUSE_MAX))
        self._deferred_changed = core.runtime.signal()
        self._is_repeating = False

    def settle(self, claim: Claim, outcome: BaseException | None, *, drops_writes: bool = False) -> None:
        job = claim.jobs[0]
        is_batch = outcome is None and bool(job._followers)
        fields = self._completion(claim, job._followers[-1] if is_batch else job)
        if outcome is not None:
            fields |= _failure(outcome, self._settings.tracebacks)
        ack = Ack(claim, job, outcome, fields, outcome is not None or len(claim.jobs) == 1 + len(job._followers))
        claim.is_acking = True
        if outcome is not None:
            if claim.is_unordered and isinstance(outcome, Retry) and not isinstance(outcome, SplitBatch):
                ack.repeats = _repeat(fields, job._followers)
            self._acks.add(ack, _ERROR_BYTES_MAX + len(ack.repeats) * (256 + _REPEATED_ERROR_BYTES_MAX))
        elif drops_writes or not _transaction.has_writes(job):
            self._acks.add(ack, 256)
        elif self._may_share(job) and (size := _transaction.size(job)) < _SHARED_BYTES_MAX:
            self._commits.add(ack, size)
        else:
            self._tasks.queue(self._commit(ack))

    def _may_share(self, job: Job) -> bool:
        """Whether the commit needs no request before it, and holds up no renewal of a lock."""
        check = _transaction.version_check(job)
        return (check <= VersionCheck.STRICT or self._core.transport.has_passed(check)) and not job._permits

    def failure_of(self, claim: Claim, error: BaseException) -> dict[str, object]:
        """The ack that would fail the claim's running job."""
        job = claim.jobs[0]
        return self._completion(claim, job) | _failure(Retry(0) if job._followers else error, has_traceback=False)

    def complete_until(self, claim: Claim, job: Job) -> None:
        self._acks.add(Ack(claim, job, None, self._completion(claim, job), frees_slot=False, is_flush=True), 256)

    def _completion(self, claim: Claim, job: Job) -> dict[str, object]:
        return {
            "transactionId": job.transaction_id,
            "partitionId": claim.partition_id,
            "leaseId": claim.lease.id,
            "consumerGroup": self._settings.group,
            "status": "completed",
        }

    async def _send(self, take: _Take) -> None:
        pool, batch_size = self._core.ack_pool, self._core.settings.batch_size
        if not pool.is_open():
            await self._acknowledge(take(batch_size))
            return
        batch: list[Ack] = []

        def begin(count_max: int) -> Part:
            batch.extend(take(count_max))
            return self._part(batch)

        async with pool.turn(begin, self._acks.requests_max) as part:
            await self._acknowledge(batch or take(batch_size), part)

    def _part(self, batch: list[Ack]) -> Part:
        request, slots = self._request(batch), self._slots(batch)
        query, parse = self._pops.query(slots) if slots else None, partial(self._parse_both, request)
        timeout = self._timeout(request)
        queue, keeps_digits = self._settings.queue, self._settings.keeps_digits
        part = Part(queue, query, request.body or b"", len(batch), timeout, parse, self._lost.release, keeps_digits)
        part.pops_batches = query is not None and not self._pops.separates_jobs
        return part

    def _request(self, batch: list[Ack]) -> Request[list[tuple[bool, bool]]]:
        # The repeats go last, and their results are not read: they share the lease of their ack.
        items = [ack.fields for ack in batch] + [fields for ack in batch for fields in ack.repeats]

        def parse(results: Any) -> list[tuple[bool, bool]]:
            parsed = [(bool(it["success"]), bool(it.get("dlq"))) for _, it in zip(items, results, strict=True)]
            return parsed[: len(batch)]

        body = encode({"consumerGroup": self._settings.group, "acknowledgments": items})
        return Request("POST", _ACK_PATH, body, parse)

    async def _acknowledge(self, batch: list[Ack], part: Part | None = None) -> None:
        """With a part, the first attempt has been made in a shared request."""
        response = part.response if part else None
        dead: list[Ack] = []
        try:
            if response is None:
                response = await self._send_and_pop(self._request(batch), "ack", batch, Progress(), is_first=not part)
            if response and (self._settings.result_ttl or self._settings.result_ttls):
                dead = [ack for ack, (_, is_dead) in zip(batch, response.value[0], strict=True) if is_dead]
        except QueenError as error:
            self._owner.fail(error)
        for index, ack in enumerate(batch):
            is_accepted = response is not None and response.value[0][index][0]
            (self._owner.flushed if ack.is_flush else self._owner.settled)(ack, is_accepted)
        self._pass_on(response)
        for ack in dead:
            self._tasks.queue(self._store_failure(ack))

    async def _commit_next(self, take: _Take) -> None:
        await self._commit_together(take(TRANSACTIONS_MAX))

    async def _commit_together(self, batch: list[Ack]) -> None:
        def parse(outcomes: Any) -> list[object]:
            return [_outcome(it["status"], it["body"]) for _, it in zip(batch, outcomes, strict=True)]

        if len(batch) == 1:
            await self._commit(batch[0], may_defer=True)
            return
        body = b'{"transactions":%s}' % array([_transaction.body(ack.job, ack=[ack.fields]) for ack in batch])
        results: Sequence[object]
        request, progress = Request("POST", BATCH_PATH, body, parse), Progress(may_defer=True)
        try:
            response = await self._send_and_pop(request, "transaction/batch", batch, progress)
            results = response.value[0] if response else [_DEFERRED if progress.is_deferred else None] * len(batch)
        except QueenError:
            # A refusal of the whole request says nothing about any one job.
            response, results = None, [_UNDECIDED] * len(batch)
        for ack, result in zip(batch, results, strict=True):
            if result is _UNDECIDED:
                self._tasks.queue(self._commit(ack, may_defer=True))
            else:
                self._decide(ack, result)
        self._pass_on(response)

    async def _commit(self, ack: Ack, *, may_defer: bool = False) -> None:
        async def send() -> Response[tuple[Any, Popped | None]] | None:
            body = _transaction.body(ack.job, ack=[ack.fields])
            timeout = _permits.attempt_timeout(self._core.transport, ack.job._permits)
            request = Request("POST", PATH, body, _transaction.parse, timeout)
            if (check := _transaction.version_check(ack.job)) > VersionCheck.STRICT:
                request.version_check = check
            return await self._send_and_pop(request, "transaction", [ack], progress)

        progress = Progress(may_defer=may_defer and self._core.settings.batch_size > 1)
        result: object
        try:
            if ack.job._permits:
                async with _permits.unchanging(self._core.runtime, ack.job._permits):
                    response = await send()
            else:
                response = await send()
            result = _DEFERRED if progress.is_deferred else response and response.value[0]
        except Unavailable:
            response, result = None, None
        except QueenError as error:
            response, result = None, error
        self._decide(ack, result)
        self._pass_on(response)

    def _decide(self, ack: Ack, result: object) -> None:
        if result is _DEFERRED:
            self._defer(ack)
        elif isinstance(result, QueenError) and result.code != "rejected_ack":
            self._owner.rolled_back(ack, result)
        elif isinstance(result, list):
            self._owner.committed(ack)
        else:
            self._owner.settled(ack, False)

    def _defer(self, ack: Ack) -> None:
        ack.failing_since = min(ack.failing_since, now := monotonic())
        is_late = now >= ack.failing_since + self._settings.lease
        if is_late and (self._owner.is_stopping() or not ack.claim.lease.may_be_live()):
            self._owner.settled(ack, False)
            return
        self._deferred.add(ack, ack.failing_since)
        self._deferred_changed.set()
        if not self._is_repeating:
            self._tasks.spawn(self._repeat_commits())
            self._is_repeating = True

    async def _repeat_commits(self) -> None:
        try:
            while self._deferred:
                if (pause := self._deferred.shortest_wait()) > 0:
                    await self._deferred_changed.wait(pause)
                else:
                    await self._commit_together(self._take_deferred())
        finally:
            self._is_repeating = False

    def _take_deferred(self) -> list[Ack]:
        """The commit that is due, and as many others as fit."""
        batch: list[Ack] = []
        size = 0
        for ack in self._deferred:
            if len(batch) == min(self._core.settings.batch_size, TRANSACTIONS_MAX) or size >= _REQUEST_BYTES:
                break
            self._deferred.remove(ack)
            batch.append(ack)
            size += _transaction.size(ack.job)
        return batch

    def _pass_on(self, response: Response[tuple[Any, Popped | None]] | None) -> None:
        self._owner.receive(response.value[1] if response else None, response.sent_at if response else 0.0)

    async def _store_failure(self, ack: Ack) -> None:
        """Tells those who wait for the result of a job that has become a dead letter."""
        job, writes = ack.job, _transaction.Transaction()
        if ttl := self._settings.result_ttl_of(job.kind):
            key = _results.key(self._settings.group, job.message_id)
            writes.put(_results.NAMESPACE, key, {"error": _final_error(ack.fields)}, ttl=ttl)
            try:
                await self._core.commits.commit(writes)
            except QueenError as error:
                warn(self._core.runtime, "cannot store the failure of %r as its result: %s", job, error)

    def _slots(self, acks: list[Ack]) -> int:
        """The slots for which a request with these acks pops."""
        return min(sum(ack.frees_slot for ack in acks), PARTITIONS_MAX) if self._owner.may_pop() else 0

    def _timeout(self, request: Request[T]) -> float:
        return min(max(self._settings.lease / 3, 1.0), request.timeout or self._core.transport.timeout)

    def _parse_both(self, request: Request[T], body: Any, pop_key: str) -> tuple[T, Popped | None]:
        # It is not logged: the long poll reports an error that persists.
        if "nextError" in body and body["nextError"] is not None:
            self._lost.release(pop_key)
            return request.parse(body["result"]), None
        return request.parse(body["result"]), self._pops.parse(body["next"])

    async def _send_and_pop(
        self, request: Request[T], kind: str, acks: list[Ack], progress: Progress, *, is_first: bool = True
    ) -> Response[tuple[T, Popped | None]] | None:
        """Returns None if the leases ended without a response, or the request was deferred."""
        is_first = is_first and all(ack.failing_since == math.inf for ack in acks)
        transport, lease = self._core.transport, self._settings.lease
        slots, timeout = self._slots(acks) if is_first else 0, self._timeout(request)
        parse: Callable[[Any], tuple[T, Popped | None]] = lambda body: (request.parse(body), None)  # noqa: E731
        attempt = plain = Request("POST", request.path, request.body, parse, timeout)
        if slots:

            def parse_both(body: Any) -> tuple[T, Popped | None]:
                return self._parse_both(request, body, progress.pop_key)

            path = self._pops.path(kind, slots)
            # Only the first attempt pops, because each repetition could lease more.
            attempt = Request("POST", path, request.body, parse_both, timeout, then=plain, headers=self._pops.headers)
            attempt.on_lost_pop = self._lost.release
            attempt.keeps_digits = self._settings.keeps_digits
        attempt.version_check = plain.version_check = request.version_check
        while True:
            try:
                return await transport.send(attempt, monotonic() + lease, Backoff(min(lease / 4, 5)), progress)
            except Unavailable:
                is_live = any(ack.claim.lease.may_be_live() for ack in acks)
                if progress.is_deferred or self._owner.is_stopping() or not is_live:
                    return None
            except QueenError as error:
                # The refusal can concern only the pop.
                if attempt is plain or isinstance(error, Unauthorized):
                    raise
            attempt = plain


def _outcome(status: int, body: Any) -> object:
    if status == 200:
        return _transaction.parse(body)
    error = failure("the broker", status, body)
    return _DEFERRED if isinstance(error, Unavailable) else error


def _failure(outcome: BaseException, has_traceback: bool) -> dict[str, object]:
    if isinstance(outcome, Retry):
        delay = milliseconds("delay", outcome.delay)
        if isinstance(outcome, UnknownKind):
            return {"status": "retry", "delayMs": delay, "unknownKind": outcome.kind}
        if isinstance(outcome, WaitForRoom):
            return {"status": "retry", "delayMs": delay, "waitingForRoom": True, "error": outcome.refusal}
        # As in a traceback, the exception that was being handled counts, except after `from None`.
        cause = outcome.__cause__ if outcome.__suppress_context__ else outcome.__context__
        error = None if cause is None else _error_text(cause, has_traceback)
        if isinstance(outcome, SplitBatch):
            error = f"its batch failed: {error}"
        return present(status="retry", delayMs=delay, delayKey=outcome.whole_key or None, error=error)
    status = "dlq" if isinstance(outcome, DeadLetter) else "failed"
    return {"status": status, "error": _error_text(outcome, has_traceback)}


def _repeat(retry: dict[str, object], jobs: Sequence[Job]) -> list[dict[str, object]]:
    """The broker delays an unordered job only if an ack names it (rule W17)."""
    if isinstance(error := retry.get("error"), str):
        retry = retry | {"error": error.encode(errors="replace")[:_REPEATED_ERROR_BYTES_MAX].decode(errors="ignore")}
    return [retry | {"transactionId": job.transaction_id} for job in jobs]


def _final_error(fields: dict[str, object]) -> object:
    """The error of a job that this ack has made a dead letter."""
    limit = "the message has reached maxDeliveries"
    if "unknownKind" in fields:
        return "no worker has a handler for the job's kind"
    if "error" not in fields:
        return limit
    return f"{limit}; last error: {fields['error']}" if fields["status"] == "retry" else fields["error"]


def _error_text(outcome: BaseException, has_traceback: bool) -> str:
    lines = [_describe(outcome, is_named=not isinstance(outcome, DeadLetter))]
    cause = outcome.__cause__
    while cause and len(lines) <= _CAUSES_MAX:
        lines.append(f"caused by {_describe(cause)}")
        cause = cause.__cause__
    text = "\n".join(lines).encode(errors="replace")[:_ERROR_BYTES_MAX]
    if has_traceback and (room := _ERROR_BYTES_MAX - len(text) - 1) > 0:
        # The end of a traceback has the place of the error.
        text += b"\n" + "".join(traceback.format_exception(outcome)).encode(errors="replace")[-room:]
    return text.decode(errors="ignore")


def _describe(error: BaseException, *, is_named: bool = True) -> str:
    try:
        return f"{type(error).__name__}: {error}" if is_named else str(error)
    except Exception:
        return type(error).__name__

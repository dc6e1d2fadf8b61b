"""Sends the transactions that are committed outside a job's ack. Concurrent ones share a request (rule T1).

A lone call is sent in its caller's thread or task. A shared request lasts until the latest deadline of its calls, so
that call's thread sends it, or with asyncio a task of its own. Calls that get a transient status leave their request,
and are repeated together in a further one (rule R14).
"""

import copy
import math
from collections.abc import Callable, Iterator
from functools import partial
from operator import attrgetter
from time import monotonic
from typing import Any

from . import _permits, _transaction
from ._blocking import BlockingRuntime
from ._encoding import array
from ._errors import Closed, QueenError, Unauthorized, Unavailable
from ._key_order import REQUEST_BYTES, KeyOrder, Place
from ._repeats import Repeats
from ._runtime import Signal, report_failure
from ._transaction import BATCH_PATH, PATH, TRANSACTIONS_MAX, Transaction
from ._transport import Backoff, Progress, Request, Transport, failure, unavailable
from ._version import VersionCheck

Results = list[dict[str, Any]]

_REQUESTS_MAX = 2
_CLOSE_INTERVAL = 0.005
_WANTED_INTERVAL = 0.25


async def commit_alone(
    transport: Transport, writes: Transaction, idempotency_key: str | None = None, progress: Progress | None = None
) -> Results:
    """Sends the transaction at once, in a request of its own."""
    timeout = _permits.attempt_timeout(transport, writes._permits) if writes._permits else None
    async with _permits.unchanging(transport.runtime, writes._permits):
        lone = Request("POST", PATH, _transaction.body(writes, idempotency_key), _transaction.parse, timeout)
        lone.version_check = _transaction.version_check(writes)
        result = (await transport.send(lone, progress=progress)).value
    if isinstance(result, QueenError):
        raise result
    return result


class _Call(Place):
    wakeup: Signal
    version_check: VersionCheck
    deadline = math.inf
    outcome: Results | QueenError | None = None
    # Once it returns false, the caller leaves.
    is_wanted: Callable[[], bool] | None = None
    has_left = False
    is_asleep = False
    # The batch whose next request its caller must send.
    batch: "_Batch | None" = None
    # The batch with which it waits to be repeated.
    deferred: "_Batch | None" = None
    failing_since = math.inf
    # Of the request that has it.
    progress: Progress | None = None
    # What its earlier requests have shown.
    failure: QueenError | None = None
    is_uncertain = False

    def finish(self, outcome: Results | QueenError) -> None:
        self.outcome = outcome
        self.wakeup.set()

    def fail(self, error: QueenError) -> None:
        """After a transient error, the call is sent again."""
        self.is_uncertain = self.is_uncertain or error.may_have_taken_effect
        if isinstance(error, Unavailable):
            self.failure, self.failing_since = error, min(self.failing_since, monotonic())
        else:
            error.may_have_taken_effect = self.is_uncertain
            self.finish(error)

    def is_leaving(self) -> bool:
        return self.is_wanted is not None and not self.is_wanted()

    def may_have_taken_effect(self) -> bool:
        return self.is_uncertain or (self.progress is not None and self.progress.is_uncertain)

    def expiry(self) -> Unavailable:
        return unavailable((self.progress and self.progress.failure) or self.failure, self.may_have_taken_effect())


class _Batch:
    """Calls that hold one of the requests that may be in flight, or wait to be repeated together."""

    # Whether they are sent one at a time, after a refusal of the whole request.
    is_split = False
    # The call whose caller is sending it.
    sender: _Call | None = None

    def __init__(self, calls: list[_Call], *, is_repetition: bool = False) -> None:
        self.calls = calls
        self.is_repetition = is_repetition


class Commits:
    def __init__(self, transport: Transport, batch_size: int) -> None:
        self._transport = transport
        self._runtime = transport.runtime
        self._has_threads = isinstance(self._runtime, BlockingRuntime)
        self._count_max = min(batch_size, TRANSACTIONS_MAX)
        self._requests_max = _REQUESTS_MAX if batch_size > 1 else math.inf
        self._order = KeyOrder[_Call]()
        self._callers: set[_Call] = set()
        self._batches: set[_Batch] = set()
        self._repeats = Repeats[_Batch]()
        # The end of the short pause after a deferral, for first requests and for repetitions.
        self._resume_at = {False: 0.0, True: 0.0}
        self._tasks = self._runtime.tasks(report_failure(self._runtime, "a request of transactions failed"))

    async def commit(
        self, writes: Transaction, idempotency_key: str | None = None, is_wanted: Callable[[], bool] | None = None
    ) -> Results:
        """Raises `Unavailable` once `is_wanted` has returned false."""
        if writes._has_guard:
            return await commit_alone(self._transport, writes, idempotency_key, is_wanted and Progress(is_wanted))
        call = _Call()
        call.wakeup, call.is_wanted = self._runtime.signal(), is_wanted
        try:
            self._callers.add(call)
            await self._enter(call, writes, idempotency_key)
            await self._wait(call)
            self._leave(call)
        except BaseException:
            if self._has_threads and not call.is_asleep:
                self._recover(call)
            self._leave(call)
            raise
        if call.outcome is None or isinstance(call.outcome, QueenError):
            raise call.outcome or call.expiry()
        return call.outcome

    async def close(self) -> None:
        """Waits until the calls have been sent, unless the broker is failing."""
        for call in list(self._callers):
            while call in self._callers and not call.may_have_taken_effect() and monotonic() < call.deadline < math.inf:
                first = [it for batch in self._batches if not batch.is_repetition for it in batch.calls]
                is_failing = any(it.failure or (it.progress and it.progress.failure) for it in first)
                if is_failing or (not first and (self._repeats or self._batches)):
                    return
                await self._runtime.sleep(_CLOSE_INTERVAL)

    async def _enter(self, call: _Call, writes: Transaction, idempotency_key: str | None) -> None:
        self._order.join(call, writes._names)
        try:
            call.body, call.has_pushes = _transaction.body(writes, idempotency_key), bool(writes._operations)
            call.version_check = _transaction.version_check(writes)
            call.deadline = monotonic() + self._transport.deadline
        finally:
            self._order.admit(call)
        if self._batches:
            # Lets the tasks that are due add their calls.
            await self._runtime.sleep(0)
        self._dispatch()

    async def _wait(self, call: _Call) -> None:
        while call.outcome is None and not call.is_leaving() and (left := call.deadline - monotonic()) > 0:
            if call.batch and not self._needs_task(call.batch):
                await self._send_next(call)
                continue
            if call.deferred and (pause := self._repeats.wait_of(call.deferred)) > 0:
                left = min(left, pause)
            elif call.deferred:
                self._dispatch()
            call.is_asleep = True
            await call.wakeup.wait(min(left, _WANTED_INTERVAL) if call.is_wanted else left)
            call.is_asleep = False

    def _needs_task(self, batch: _Batch) -> bool:
        """The cancellation of a caller's task must not end a request that others share."""
        return len(batch.calls) > 1 and not self._has_threads

    def _leave(self, call: _Call) -> None:
        self._callers.discard(call)
        if call.outcome is not None:
            return
        call.has_left = True
        if call.progress:
            self._transport.check_soon(call.progress)
        if batch := call.batch:
            call.batch = None
            self._assign(batch)
        elif batch := call.deferred:
            if not self._prune(batch):
                self._repeats.remove(batch)
        elif not call.is_taken:
            self._order.end(call)
        self._dispatch()

    def _recover(self, interrupted: _Call) -> None:
        """A signal handler can raise in the middle of any change. This keeps only the other threads' requests."""
        self._callers.discard(interrupted)
        interrupted.has_left, interrupted.batch, interrupted.deferred = True, None, None
        self._batches = {batch for batch in self._batches if batch.sender in self._callers}
        self._repeats = Repeats()
        taken = {call for batch in self._batches for call in batch.calls}
        for call in self._callers - taken:
            call.is_uncertain = call.is_uncertain or call.is_taken
            call.is_taken, call.batch, call.progress, call.deferred = False, None, None, None
            call.wakeup.set()
        waiting = {call for call in self._callers if call.outcome is None}
        self._order.rebuild(call for call in taken | waiting if not call.has_ended)
        # It has no place in the new order, unless another thread is sending it.
        interrupted.is_taken = True
        self._dispatch()

    def _dispatch(self) -> None:
        while self._order.ready and sum(not it.is_repetition for it in self._batches) < self._requests_max:
            self._batches.add(batch := _Batch(self._order.take(self._count_max)))
            self._assign(batch)
        if self._repeats and not any(it.is_repetition for it in self._batches) and self._repeats.shortest_wait() <= 0:
            self._batches.add(batch := _Batch(self._take_repeats(), is_repetition=True))
            self._assign(batch)

    def _take_repeats(self) -> list[_Call]:
        """The batch that is due, and as many others as fit. No two of them have a key in common."""
        calls: list[_Call] = []
        size = 0
        for batch in self._repeats:
            size += sum(len(call.body) + 1 for call in batch.calls)
            if calls and (len(calls) + len(batch.calls) > self._count_max or size > REQUEST_BYTES):
                break
            self._repeats.remove(batch)
            calls += batch.calls
        for call in calls:
            call.deferred = None
        return calls

    def _defer(self, batch: _Batch, failed: set[_Call]) -> None:
        """Takes these calls out of their batch, with those that must follow them."""
        for call in batch.calls:
            if call in failed:
                failed.update(_behind(call))
        deferred = _Batch([call for call in batch.calls if call in failed], is_repetition=True)
        batch.calls = [call for call in batch.calls if call not in failed]
        if self._prune(deferred):
            self._repeats.add(deferred, min(max(call.failing_since for call in deferred.calls), monotonic()))
            for call in deferred.calls:
                call.deferred = deferred
                call.wakeup.set()

    def _prune(self, batch: _Batch) -> list[_Call]:
        """Ends the calls that need no further request, and returns those whose callers wait."""
        kept: set[_Call] = set()
        for call in reversed(batch.calls):
            # A call that may have taken effect is repeated with its followers, so that none of them overtakes it.
            is_followed = call.is_uncertain and not batch.is_split and not kept.isdisjoint(_behind(call))
            if call.outcome is None and (is_followed or not call.has_left):
                kept.add(call)
        for call in batch.calls:
            if call not in kept:
                self._order.end(call)
        batch.calls = [call for call in batch.calls if call in kept]
        return [call for call in batch.calls if not call.has_left]

    def _assign(self, batch: _Batch) -> None:
        """Chooses the sender of the batch's next request."""
        if not (waiting := self._prune(batch)):
            self._batches.discard(batch)
            return
        sender = waiting[0] if batch.is_split else max(waiting, key=attrgetter("deadline"))
        sender.batch = batch
        if self._needs_task(batch):
            self._tasks.spawn(self._send_next(sender))
        else:
            sender.wakeup.set()

    async def _send_next(self, sender: _Call) -> None:
        if batch := sender.batch:
            try:
                sender.batch, batch.sender = None, sender
                await self._send(batch, [sender] if batch.is_split else batch.calls, sender.deadline)
            finally:
                batch.sender = None
                self._assign(batch)
                self._dispatch()

    async def _send(self, batch: _Batch, calls: list[_Call], deadline: float) -> None:
        def is_wanted() -> bool:
            # A caller that is sending cannot leave until this request has ended.
            sender = None if self._needs_task(batch) else batch.sender
            gone = [call for call in calls if call.has_left or (call is sender and call.is_leaving())]
            return not gone or (len(gone) < len(calls) and all(call.may_have_taken_effect() for call in gone))

        bodies, check = [call.body for call in calls], max(call.version_check for call in calls)
        progress = Progress(is_wanted, may_defer=self._requests_max < math.inf)
        backoff = Backoff(resume_at=self._resume_at[batch.is_repetition])
        outcomes: list[Results | QueenError] = []
        for call in calls:
            call.progress = progress
        try:
            response = await self._transport.send(request(self._transport, bodies, check), deadline, backoff, progress)
            outcomes, progress.is_uncertain = response.value, response.is_repetition
        except Unavailable:
            if progress.is_deferred and progress.failure:
                outcomes, self._resume_at[batch.is_repetition] = [progress.failure] * len(calls), backoff.resume_at
            # Unless a caller has left, the last attempt has used up the time.
            elif is_wanted():
                for call in calls:
                    call.finish(call.expiry())
        except QueenError as error:
            if len(calls) > 1 and not isinstance(error, Unauthorized | Closed):
                # A refusal of the whole request says nothing about any one call.
                batch.is_split = True
            else:
                for call in calls:
                    call.fail(error if len(calls) == 1 else copy.copy(error))
        finally:
            for call in calls:
                call.is_uncertain, call.progress = call.may_have_taken_effect(), None
                call.failure = progress.failure or call.failure
        for call, outcome in zip(calls, outcomes, strict=False):
            # A rollback has no status, and is certain.
            if isinstance(outcome, QueenError) and outcome.status:
                call.fail(outcome)
            else:
                call.finish(outcome)
        if failed := {call for call, it in zip(calls, outcomes, strict=False) if isinstance(it, Unavailable)}:
            self._defer(batch, failed)


def _behind(call: _Call) -> Iterator[_Call]:
    """Its followers, and those of the followers that have ended."""
    stack, seen = list(call.followers), set()
    while stack:
        if (follower := stack.pop()) not in seen:
            seen.add(follower)
            yield follower
            stack += follower.followers if follower.has_left or follower.outcome is not None else ()


def request(transport: Transport, bodies: list[bytes], check: VersionCheck) -> Request[list[Results | QueenError]]:
    """Its response has the results or the error of each transaction."""
    if len(bodies) == 1:
        return Request("POST", PATH, bodies[0], _parse_lone, version_check=check)
    parse = partial(_parse_shared, transport, len(bodies))
    return Request("POST", BATCH_PATH, b'{"transactions":%s}' % array(bodies), parse, version_check=check)


def _parse_lone(result: Any) -> list[Results | QueenError]:
    return [_transaction.parse(result)]


def _parse_shared(transport: Transport, count: int, results: Any) -> list[Results | QueenError]:
    url = transport.current().url
    return [
        _transaction.parse(it["body"]) if it["status"] == 200 else failure(url, it["status"], it["body"])
        for _, it in zip(range(count), results, strict=True)
    ]

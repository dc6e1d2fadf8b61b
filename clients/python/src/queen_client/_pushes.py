"""Buffers pushes and enqueues, and sends them in shared requests (rules P1 to P7).

A "partition" here is an `OrderKey`. That of an unordered job is its name or its ID.
"""

import asyncio
import copy
import math
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from time import monotonic
from typing import Any

from ._encoding import array
from ._errors import FULL_CODES, Closed, Forbidden, Full, Invalid, QueenError, Unavailable
from ._job_address import Enqueued
from ._push_items import OrderKey, Push, Pushed, Result
from ._repeats import Repeats
from ._runtime import Signal, log, warn
from ._transport import Backoff, Progress, Request, Transport
from ._unread import Unread

_REQUESTS_MAX = 2
_REQUEST_BYTES = 1 << 20
# Without it, the status is 429 if a cap refuses any item.
_HEADERS = "queen-item-errors: true\r\n"
# How often waiting messages are checked for their deadline.
_EXPIRY_INTERVAL = 0.5
_STILL_SENDING = "earlier pushes were still being sent"

_Stored = Pushed | Enqueued


@dataclass(frozen=True, slots=True)
class _Refusal:
    error: QueenError
    # The broker refuses the items of one partition together.
    partition: str
    # With `Full`: how many of the partition's items would have fitted.
    room: int = 0


class _Deferred(Exception):
    """A request has got a transient status, and its messages wait to be repeated (rule R14)."""


class _Reply:
    """The result of a thread that waits for it."""

    __slots__ = ("outcome", "is_cancelled", "wakeup", "must_send")

    def __init__(self, wakeup: Signal) -> None:
        self.outcome: _Stored | BaseException | None = None
        self.is_cancelled = False
        self.wakeup = wakeup
        # Whether the thread has been given one of the requests that may be in flight.
        self.must_send = False

    def done(self) -> bool:
        return self.outcome is not None or self.is_cancelled

    def cancelled(self) -> bool:
        return self.is_cancelled

    def set_result(self, outcome: _Stored | BaseException, /) -> None:
        self.outcome = outcome
        self.wakeup.set()

    set_exception = set_result


@dataclass(slots=True)
class _Failing:
    """The partitions of one queue that wait to be repeated. They count as in flight, so that none is overtaken."""

    since: float
    keys: dict[OrderKey, None] = field(default_factory=dict)


class Pushes:
    def __init__(
        self, transport: Transport, batch_size: int, buffer_size: int, buffer_bytes: int, unread: Unread
    ) -> None:
        self.unread = unread
        self._transport = transport
        self._runtime = transport.runtime
        self._batch_size = batch_size
        self._requests_max = _REQUESTS_MAX if batch_size > 1 else math.inf
        self._buffer_size = buffer_size
        self._buffer_bytes = buffer_bytes
        # Messages count against the limits until they have a result.
        self._count = 0
        self._bytes = 0
        self._without_room: dict[Push, None] = {}
        self._buffered: dict[OrderKey, deque[Push]] = {}
        self._in_flight: set[OrderKey] = set()
        # Partitions that have buffered messages and are in no request, in order.
        self._ready: dict[OrderKey, None] = {}
        self._requests = 0
        # The sender that has been chosen and has not taken its messages yet.
        self._is_sender_due = False
        # Outlives a request, so that messages that expire one after the other do not restart it.
        self._backoff = Backoff()
        self._tasks = self._runtime.tasks(self._sender_ended, delays_exit=True)
        self._started_tasks = 0
        # A request is refused whole for one queue's sake, so each queue is repeated alone, by one further task.
        self._failing: dict[str, _Failing] = {}
        self._repeats = Repeats[str]()
        self._repeater = self._runtime.tasks(self._repeater_ended, delays_exit=True)
        self._repeats_changed = self._runtime.signal()
        self._expire_at = 0.0
        self._unreported: Counter[tuple[str, str]] = Counter()
        # The submitted pushes that have failed since the application's last flush.
        self._failures = 0
        self._first_failure: QueenError | None = None
        self._flushers: list[Signal] = []
        self._is_closed = False

    def pending(self) -> int:
        return self._count + len(self._without_room)

    async def add(self, push: Push, result: Result, cancel: Callable[[], object]) -> None:
        """Waits for room in the buffer. A task or thread of the client sends the message."""
        push.result = result
        if not self._enter(push):
            try:
                await self._wait_for_room(push, self._runtime.signal())
            except BaseException:
                self._without_room.pop(push, None)
                cancel()
                raise
            finally:
                self._dispatch()
        self._dispatch()

    async def push_in_this_thread(self, push: Push) -> Any:
        """Sends the message together with those of other threads, or waits while one of them does."""
        reply = push.result = _Reply(self._runtime.signal())
        try:
            if not self._enter(push):
                await self._wait_for_room(push, reply.wakeup)
            while reply.outcome is None:
                self._dispatch(reply if push.key in self._ready else None)
                if not reply.must_send:
                    await reply.wakeup.wait(_EXPIRY_INTERVAL)
                if reply.must_send and push.key in self._ready and reply.outcome is None:
                    reply.must_send = False
                    await self._send_next()
                self._decline(reply)
                if reply.outcome is None:
                    self._expire_if_due()
        finally:
            reply.is_cancelled = reply.outcome is None
            self._without_room.pop(push, None)
            self._decline(reply)
            self.discard(push)
        if isinstance(reply.outcome, BaseException):
            raise reply.outcome
        return reply.outcome

    def discard(self, push: Push) -> None:
        """Frees the room of a push if it is withdrawn and in no request."""
        if push.progress and push.result.cancelled():
            self._transport.check_soon(push.progress)
        elif push.is_withdrawn() and (pushes := self._buffered.get(push.key)) and push in pushes:
            pushes.remove(push)
            self._finish(push, None)
            if not pushes:
                del self._buffered[push.key]
                self._ready.pop(push.key, None)
        self._dispatch()

    async def flush(self) -> None:
        wakeup = self._runtime.signal()
        while self._is_busy():
            self._flushers.append(wakeup)
            self._dispatch()
            await wakeup.wait(_EXPIRY_INTERVAL)

    def raise_failure(self) -> None:
        error, failures = self._first_failure, self._failures
        self._first_failure, self._failures = None, 0
        if error:
            self.unread.clear()
            error.add_note(f"{failures} of the submitted pushes failed, and this is the first")
            raise error

    async def close(self) -> None:
        self._is_closed = True
        await self.flush()

    def _enter(self, push: Push) -> bool:
        """Returns whether the buffer had room."""
        if self._is_closed:
            raise Closed("the client is closed")
        push.deadline = monotonic() + self._transport.deadline
        if self._without_room or not self._has_room(push):
            self._without_room[push] = None
            return False
        self._admit(push)
        return True

    async def _wait_for_room(self, push: Push, wakeup: Signal) -> None:
        push.waiter = wakeup
        while push in self._without_room:
            await wakeup.wait(_EXPIRY_INTERVAL)
            self._expire_if_due()

    def _has_room(self, push: Push) -> bool:
        fits = self._count < self._buffer_size and self._bytes + len(push.body) <= self._buffer_bytes
        return fits or self._count == 0

    def _admit(self, push: Push) -> None:
        self._count += 1
        self._bytes += len(push.body)
        self._buffered.setdefault(push.key, deque()).append(push)
        if push.key not in self._in_flight:
            self._ready[push.key] = None

    def _dispatch(self, volunteer: _Reply | None = None) -> None:
        """Chooses a sender. It takes its messages only when it runs, so that those of other callers can join them."""
        while self._without_room and self._has_room(push := next(iter(self._without_room))):
            self._leave_queue(push)
            self._admit(push)
        if self._ready and self._requests < self._requests_max and not self._is_sender_due:
            self._requests += 1
            self._is_sender_due = True
            if sender := volunteer or self._first_caller():
                sender.must_send = True
                if sender is not volunteer:
                    sender.wakeup.set()
            else:
                self._tasks.spawn(self._send_in_background())
        if self._repeats and not self._repeater.running:
            self._repeater.spawn(self._repeat())
        elif self._repeats and not self._count:
            self._repeats_changed.set()
        if self._unreported:
            self._report_failures()
        while self._flushers and not self._is_busy():
            self._flushers.pop().set()

    def _is_busy(self) -> bool:
        return bool(self.pending() or self._requests or self._repeater.running)

    def _leave_queue(self, push: Push) -> None:
        del self._without_room[push]
        if push.waiter:
            push.waiter.set()

    def _decline(self, reply: _Reply) -> None:
        if reply.must_send:
            reply.must_send = self._is_sender_due = False
            self._requests -= 1

    async def _send_in_background(self) -> None:
        self._started_tasks += 1
        await self._send_next()
        while self._ready and not self._is_sender_due and self._first_caller() is None:
            self._requests += 1
            await self._send_next()

    def _first_caller(self) -> _Reply | None:
        """The thread that waits for the message that is sent next."""
        # There is none if a signal handler has raised while the messages were taken.
        pushes = self._buffered[next(iter(self._ready))]
        result = pushes[0].result if pushes else None
        return result if isinstance(result, _Reply) and not result.is_cancelled else None

    def _sender_ended(self, error: BaseException | None) -> None:
        self._log(error)
        if self._started_tasks:
            self._started_tasks -= 1
        else:
            # The end of `asyncio.run` has cancelled it before it began.
            self._requests -= 1
            self._is_sender_due = False
        self._dispatch()

    def _repeater_ended(self, error: BaseException | None) -> None:
        self._log(error)
        self._dispatch()

    def _log(self, error: BaseException | None) -> None:
        if isinstance(error, Exception):
            self._runtime.later(lambda: log.error("a push request failed unexpectedly", exc_info=error))

    def _take(self, keys: dict[OrderKey, None], admits: Callable[[Push], bool] | None = None) -> list[Push]:
        """The messages of the next request, from the start of `keys`. It removes the partitions that it takes."""

        def belongs(push: Push) -> bool:
            return (not batch or push.path == batch[0].path) and (admits is None or admits(push))

        batch: list[Push] = []
        size, taken, is_full = 0, [], False
        for key in keys:
            pushes, before = self._buffered.get(key), len(batch)
            while pushes and belongs(pushes[0]):
                size += len(pushes[0].body) + 1
                if is_full := bool(batch and (len(batch) == self._batch_size or size > _REQUEST_BYTES)):
                    break
                batch.append(pushes.popleft())
            if len(batch) > before:
                self._in_flight.add(key)
            if len(batch) > before or not pushes:
                taken.append(key)
            if is_full:
                break
        for key in taken:
            del keys[key]
            if not self._buffered.get(key):
                self._buffered.pop(key, None)
        return batch

    async def _send_next(self) -> None:
        def is_like_first(push: Push) -> bool:
            """A queue that is failing would take the others of its request with it."""
            return push.key[0] == first or not (push.key[0] in self._failing or first in self._failing)

        self._is_sender_due = False
        first, _ = next(iter(self._ready), ("", ""))
        try:
            await self._send(self._take(self._ready, is_like_first if self._failing else None), self._backoff)
        finally:
            self._requests -= 1

    async def _repeat(self) -> None:
        backoff = Backoff()
        while self._repeats:
            if self._count and (pause := self._repeats.shortest_wait()) > 0:
                await self._repeats_changed.wait(min(pause, _EXPIRY_INTERVAL))
                self._expire_if_due()
            else:
                await self._repeat_queue(next(iter(self._repeats)), backoff)
            self._dispatch()

    async def _repeat_queue(self, queue: str, backoff: Backoff) -> None:
        self._expire(Unavailable(_STILL_SENDING))
        self._repeats.remove(queue)
        failing = self._failing[queue]
        for key in [key for key in failing.keys if not ((pushes := self._buffered.get(key)) and pushes[0].failure)]:
            del failing.keys[key]
            self._release(key)
        try:
            # It has the same messages, so those that were added meanwhile stay certain not to be stored.
            await self._send(self._take(failing.keys, lambda push: push.failure is not None), backoff)
        finally:
            if not failing.keys:
                del self._failing[queue]
            elif queue not in self._repeats:
                self._repeats.add(queue, failing.since, monotonic())

    async def _send(self, batch: list[Push], backoff: Backoff) -> None:
        # A stack: the last part is sent next.
        parts = [batch]
        deferred: set[OrderKey] = set()
        try:
            self._dispatch()
            while parts:
                parts[-1] = self._still_wanted(parts[-1])
                parts[-1:] = await self._send_part(parts[-1], parts[:-1], backoff) if parts[-1] else []
        except _Deferred:
            self._put_back(parts)
            deferred = {push.key for push in parts[-1]}
            self._defer(parts[-1])
        except Unavailable as error:
            self._put_back(parts)
            self._expire(error)
        except QueenError as error:
            self._put_back(parts[:-1])
            for push in parts[-1]:
                self._fail(push, error)
        except BaseException:
            # Another sender continues after a KeyboardInterrupt or a cancellation.
            self._put_back(parts)
            raise
        finally:
            for push in batch:
                if push.key not in deferred:
                    self._release(push.key)

    def _release(self, key: OrderKey) -> None:
        self._in_flight.discard(key)
        if key in self._buffered:
            self._ready[key] = None

    def _defer(self, pushes: list[Push]) -> None:
        deadlines: dict[str, float] = {}
        for push in pushes:
            queue = push.key[0]
            deadlines[queue] = min(deadlines.get(queue, math.inf), push.deadline)
            self._failing.setdefault(queue, _Failing(monotonic())).keys[push.key] = None
        for queue, deadline in deadlines.items():
            self._repeats.add(queue, self._failing[queue].since, deadline)
        self._repeats_changed.set()

    def _still_wanted(self, part: list[Push]) -> list[Push]:
        wanted = []
        for push in part:
            if push.is_withdrawn():
                self._finish(push, None)
            else:
                wanted.append(push)
        return wanted

    async def _send_part(self, part: list[Push], later: list[list[Push]], backoff: Backoff) -> list[list[Push]]:
        """Returns a stack of the parts to send in its place. Removes the messages that fail with it from `later`."""

        def is_wanted() -> bool:
            self._expire_if_due()
            return not any(push.is_withdrawn() for push in part)

        body = b'{"%s":%s}' % (part[0].list_name, array([push.body for push in part]))
        request = Request("POST", part[0].path, body, partial(_parse, part), headers=_HEADERS)
        request.version_check, progress = max(push.version_check for push in part), Progress(is_wanted)
        deadline = math.inf
        for push in part:
            push.progress, deadline = progress, min(deadline, push.deadline)
        progress.may_defer = is_shared = self._batch_size > 1
        try:
            response = await self._transport.send(request, deadline, backoff if is_shared else None, progress)
            progress.is_uncertain = response.is_repetition
        except Unavailable as error:
            for push in part:
                push.failure = error if progress.is_deferred else push.failure
            if progress.is_deferred:
                raise _Deferred from None
            raise
        except (Invalid, Forbidden) as error:
            if len(part) > 1:
                return _halves(part)
            self._fail(part[0], error)
            return []
        finally:
            for push in part:
                push.is_uncertain, push.progress = push.may_be_stored(), None
        refused: dict[tuple[str, str], tuple[list[Push], _Refusal]] = {}
        for push, result in zip(part, response.value, strict=True):
            if isinstance(result, _Refusal):
                refused.setdefault((push.key[0], result.partition), ([], result))[0].append(push)
            else:
                self._finish(push, result)
        parts: list[list[Push]] = []
        fitting: list[Push] = []
        for together, refusal in refused.values():
            if isinstance(refusal.error, Full):
                # Each attempt has fewer messages than the one before.
                room = min(refusal.room, len(together) - 1)
                fitting += together[:room]
                self._fail_full(together[room:], refusal.error, later)
            elif len(together) == 1:
                self._fail(together[0], refusal.error)
            else:
                parts += _halves(together)
        return [*parts, fitting]

    def _fail_full(self, pushes: list[Push], error: Full, later: list[list[Push]]) -> None:
        """Fails the messages that a cap has no room for, and all those behind them."""
        last = {push.key: push for push in pushes}
        for part in later:
            self._put_back([[push for push in part if push.key in last]])
            part[:] = [push for push in part if push.key not in last]
        for push in pushes:
            (self._fail if push is last[push.key] else self._finish)(push, error)

    def _put_back(self, parts: list[list[Push]]) -> None:
        for part in parts:
            for push in reversed(part):
                self._buffered.setdefault(push.key, deque()).appendleft(push)

    def _expire_if_due(self) -> None:
        if monotonic() >= self._expire_at:
            self._expire(Unavailable(_STILL_SENDING))

    def _expire(self, cause: Unavailable) -> None:
        """Fails the messages that are in no request and whose deadline has passed."""
        now = monotonic()
        self._expire_at = now + _EXPIRY_INTERVAL
        error = _expiry(cause)
        for key, pushes in list(self._buffered.items()):
            while pushes and pushes[0].is_withdrawn():
                self._finish(pushes.popleft(), None)
            if pushes and pushes[0].deadline <= now:
                push = pushes.popleft()
                self._fail(push, _expiry(push.failure) if push.failure else error)
            elif not pushes:
                del self._buffered[key]
                self._ready.pop(key, None)
        while self._without_room and (push := next(iter(self._without_room))).deadline <= now:
            self._leave_queue(push)
            self._resolve(push, error)
            self._fail_waiting(push.key, _behind(error))

    def _fail(self, push: Push, error: QueenError) -> None:
        # Every attempt of an invalid message is refused, also one whose response was lost.
        push.is_uncertain = push.may_be_stored() and not isinstance(error, Invalid)
        self._finish(push, error)
        if not isinstance(error, Invalid | Forbidden):
            # The broker may still store it or the caller repeat it, and those behind it must not get there first.
            pushes, behind = self._buffered.pop(push.key, deque()), _behind(error)
            self._ready.pop(push.key, None)
            while pushes:
                self._finish(pushes.popleft(), behind)
            self._fail_waiting(push.key, behind)

    def _fail_waiting(self, key: OrderKey, error: QueenError) -> None:
        for push in [push for push in self._without_room if push.key == key]:
            self._leave_queue(push)
            self._resolve(push, error)

    def _finish(self, push: Push, outcome: _Stored | QueenError | None) -> None:
        self._count -= 1
        self._bytes -= len(push.body)
        if outcome is not None:
            self._resolve(push, outcome)

    def _resolve(self, push: Push, outcome: _Stored | QueenError) -> None:
        if push.result.done():
            return
        if not isinstance(outcome, QueenError):
            push.result.set_result(outcome)
            return
        # Each caller gets an error of its own, because outcomes and tracebacks differ.
        error = type(outcome)(str(outcome), status=outcome.status, code=outcome.code)
        error.may_have_taken_effect, error.transaction_id = push.is_uncertain, push.transaction_id
        push.result.set_exception(error)
        if push.is_submitted:
            self._failures += 1
            self._first_failure = self._first_failure or copy.copy(error)
            self._unreported[push.key[0], str(outcome)] += 1
            if isinstance(push.result, asyncio.Future):
                # Keeps asyncio from logging each failure once more.
                asyncio.Future.exception(push.result)

    def _report_failures(self) -> None:
        failures, self._unreported = self._unreported, Counter()
        for (queue, reason), number in failures.items():
            warn(self._runtime, "%d of the pushes submitted to %r failed: %s", number, queue, reason)


def _halves(part: list[Push]) -> list[list[Push]]:
    """As a stack, with the first half on top."""
    return [part[len(part) // 2 :], part[: len(part) // 2]]


def _expiry(cause: Unavailable) -> Unavailable:
    return Unavailable(f"the push's deadline passed: {cause}", status=cause.status, code=cause.code)


def _behind(error: QueenError) -> QueenError:
    message = f"an earlier push to the partition has failed: {error}"
    return Full(message, code=error.code) if isinstance(error, Full) else Unavailable(message)


def _parse(part: list[Push], response: Any) -> list[_Stored | _Refusal]:
    def parse(push: Push, result: Any) -> _Stored | _Refusal:
        if result["status"] != "error":
            return push.parse(result)
        kind = Full if result.get("code") in FULL_CODES else Invalid
        error = kind(result["error"], code=result.get("code"))
        return _Refusal(error, push.partition_of(result), int(result.get("room", 0)))

    return [parse(push, result) for push, result in zip(part, part[0].results_of(response), strict=True)]

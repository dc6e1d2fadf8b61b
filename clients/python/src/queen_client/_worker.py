"""Pops messages into slots, and takes each from its handler to its ack (rules W1 to W17)."""

import asyncio
import itertools
import math
from collections.abc import Callable, Coroutine, Iterable
from time import monotonic
from typing import Any

from ._acks import Ack, Acks
from ._checkpoints import Checkpoints
from ._core import Core
from ._errors import Conflict, Forbidden, Full, Invalid, NotFound, QueenError, Unavailable
from ._handover import Overdue
from ._job import RUNNING, UNSTORABLE, Cancelled, DeadLetter, Job, Retry, SplitBatch, TimeLimitExceeded, WaitForRoom
from ._lease import Claim, Lease
from ._lost_pops import LostPops
from ._options import WorkerSettings
from ._poll import Poll
from ._pops import PARTITIONS_MAX, Popped, Pops
from ._progress import ProgressWriter
from ._runtime import warn
from ._stop_timeout import StopTimeout
from ._supervision import Supervision
from ._transaction import count_of_writes, has_writes

# Runs the handler, and returns what it raised.
Invoke = Callable[[Job], Coroutine[Any, Any, BaseException | None]]

# A stop waits this long for the task that polls, if that has no request in flight.
_POLLER_GRACE = 0.25
_STOP_TICK = 0.05
# The shortest time from one empty pop to the next. A node that is stopping responds at once.
_POLL_INTERVAL = 0.1
# How long a handler has to end after its time limit, at most.
LIMIT_GRACE = 5.0
# How long a handler waits for requests that other handlers have held up.
_TURN_WAIT = 1.0
# The token is at fault if it is refused in so many partitions, without a commit in between.
_REFUSED_PARTITIONS = 3
_REFUSAL_DELAY = 1.0
# After a cap has refused a job's writes, that delay doubles with each delivery, so many times at most.
_FULL_DOUBLINGS_MAX = 6


class Consumer:
    """One run of a worker."""

    def __init__(self, core: Core, settings: WorkerSettings, invoke: Invoke, supervision: Supervision | None) -> None:
        self._core = core
        self._runtime = core.runtime
        self._settings = settings
        self._invoke = invoke
        self._supervision = supervision
        self._pops = Pops(settings, core.settings.hooks, separates_jobs=settings.prefetch == 1)
        self._tasks = self._runtime.tasks(self._task_ended)
        self._tasks.threads_max = settings.concurrency * (2 if settings.pipeline_acks else 1)
        self._lost = LostPops(core.transport, settings, self._task_ended)
        self._acks = Acks(core, settings, self._pops, self._lost, self._tasks, self)
        self._poller = self._runtime.tasks(self._task_ended)
        self._polling: Poll | None = None
        self.leases: set[Lease] = set()
        self._checkpoints = Checkpoints(core, self.leases)
        self._progress = ProgressWriter(core, self.leases)
        # The claims of each partition.
        self._claims: dict[str, list[Claim]] = {}
        # The slots that have a claim.
        self._occupied = 0
        self._suspect: Claim | None = None
        # Whether only the other partitions keep it from starting, and whether they no longer do.
        self._is_suspect_waiting = self._is_suspect_started = False
        # Handlers that are still running although their message has failed.
        self.abandoned = 0
        # Under the runner: the jobs that ignore their time limit, once the worker has nothing else left to do.
        self.overdue: list[Overdue] = []
        self._refused: set[tuple[str, int | None]] = set()
        self._has_committed = False
        self._has_time_limits = bool(settings.all_time_limits())
        self._is_filtered = settings.where is not None
        self._has_room = self._runtime.signal()
        self._wakeup = self._runtime.signal()
        self._stopped_at: float | None = None
        self._closing_at: float | None = None
        self._timed_out: StopTimeout | None = None
        self._is_aborted = False
        self._error: BaseException | None = None

    async def run(self) -> None:
        """Watches leases and time limits until the worker has stopped."""
        tick = min(self._settings.lease / 20, *(limit / 10 for limit in self._settings.all_time_limits()), 0.25)
        self._poller.spawn(self._poll())
        self._core.running.workers[self] = self.leases
        cancellation = None
        try:
            while not self._has_finished():
                try:
                    await self._wakeup.wait(max(min(tick, _STOP_TICK) if self.is_stopping() else tick, 0.005))
                except asyncio.CancelledError as error:
                    if cancellation or self.is_stopping():
                        raise
                    cancellation = error
                    self.stop()
                self._sweep()
            # Only tasks that were cancelled from outside leave any.
            for lease in [] if self._is_aborted or self._timed_out else list(self.leases):
                await lease.release(self._core.transport)
        finally:
            self.abort()
            self._abandon_poll()
            del self._core.running.workers[self]
            self._progress.tasks.close()
            for lease in self.leases:
                lease.end("stopped")
                for permit in (permit for claim in lease.claims for permit in claim.releases):
                    permit.abandon()
            self._tasks.close()
            self._poller.close()
            self._lost.close()
        if error_to_raise := cancellation or self._error:
            raise error_to_raise

    def stop(self) -> None:
        """With threads, any thread and any signal handler may call this and `abort`."""
        self.start_no_handler()
        self._has_room.set()
        self._wakeup.set()

    def start_no_handler(self) -> None:
        """The part of `stop` that is safe in a signal handler that has interrupted an event loop."""
        self._stopped_at = self._stopped_at or monotonic()

    def abort(self) -> None:
        """Cancels the handlers, and does not wait for them."""
        self._is_aborted = True
        self.stop()

    def fail(self, error: BaseException) -> None:
        self._error = self._error or error
        self.stop()

    def is_stopping(self) -> bool:
        return self._stopped_at is not None

    def may_pop(self) -> bool:
        return self._stopped_at is None and self._suspect is None

    def is_hung(self, claim: Claim) -> bool:
        return bool(claim.running and monotonic() >= claim.limit_at() + min(claim.time_limit, LIMIT_GRACE))

    def has_unlimited_job(self) -> bool:
        """Any thread may call this."""
        if not self._has_time_limits:
            return bool(self.leases)
        claims = (claim for lease in list(self.leases) for claim in list(lease.claims))
        return any(claim.began and claim.time_limit == math.inf for claim in claims)

    def has_interrupted_jobs(self) -> bool:
        return bool(self._timed_out and self._timed_out.cancelled)

    def _has_finished(self) -> bool:
        if self._stopped_at is None or self._is_aborted:
            return self._is_aborted
        # Counted from here, because a handler may have blocked the event loop since the stop.
        self._closing_at = self._closing_at or monotonic()
        is_busy = self._tasks.running > self.abandoned + (self._timed_out.given_up() if self._timed_out else 0)
        if self._timed_out and self._timed_out.is_over():
            if is_busy:
                text = "the worker of queue %r abandoned its last acks and releases, so messages wait for their leases"
                warn(self._runtime, text, self._settings.queue)
            return True
        if self._polling and self._polling.delays_stop(self._closing_at):
            return False
        if self._poller.running and monotonic() < self._closing_at + _POLLER_GRACE:
            return False
        self._abandon_poll()
        return not (is_busy or self._lost.delays_stop(self._closing_at))

    def _enforce_stop_timeout(self) -> None:
        if self._stopped_at is None or self._settings.stop_timeout is None:
            return
        if self._timed_out:
            self._timed_out.advance()
        elif self._supervision and self._supervision.is_replacing:
            # One job over its time limit must not interrupt the others, so the timeout has not begun.
            self._stopped_at = monotonic()
        elif monotonic() >= self._stopped_at + self._settings.stop_timeout:
            self._timed_out = StopTimeout(self._runtime, self.leases)

    def _task_ended(self, error: BaseException | None) -> None:
        if isinstance(error, asyncio.CancelledError):
            self.stop()
        elif error:
            self.fail(error)
        elif not self.may_pop():
            self._wakeup.set()

    def _sweep(self) -> None:
        self._enforce_stop_timeout()
        if self._polling and not self.may_pop():
            self._polling.end(self._poller)
        if self._supervision and self.leases:
            self._supervision.report_route(self._core, self._settings.lease)
        for lease in list(self.leases):
            if not lease.is_ended and lease.is_expiring():
                lease.end()
            elif lease.is_due():
                self._renew(lease)
            # The thread that renews for a blocked event loop cannot cancel a task.
            lease.cancel_withdrawn()
            if lease.is_ended or self.is_stopping():
                self._resume(lease)
            if self._may_release(lease) and (leftovers := lease.take_due_leftovers()):
                self._tasks.spawn(self._release_partitions(lease, leftovers))
            for claim in lease.claims if self._settings.pipeline_acks else ():
                self._flush(claim)
        if self._has_time_limits:
            self._enforce_time_limits()
        if self.leases:
            self._progress.start_if_due()
            self._core.running.start_if_due()
        suspect = self._suspect
        if suspect and self._is_suspect_waiting:
            is_alone = self._occupied == 1 and self._tasks.running <= self.abandoned and self._polling is None
            if is_alone or suspect.is_cancelled or self.is_stopping():
                self._is_suspect_waiting, self._is_suspect_started = False, True
                self._advance(suspect)

    def _enforce_time_limits(self) -> None:
        claims = [claim for lease in self.leases for claim in lease.claims]
        for claim in claims:
            if claim.running and monotonic() >= claim.limit_at():
                claim.cancel_handler("time_limit")
        hung = [claim for claim in claims if self.is_hung(claim)]
        if self._supervision:
            self._await_replacement(self._supervision, hung, len(claims))
            return
        # After the stop timeout no failure is acknowledged, and a running handler's lease must not be released.
        for claim in [] if self._timed_out else hung:
            warn(self._runtime, "the handler of %r ignores its cancellation, and is left running", claim.running)
            self.abandoned += 1
            self._tasks.threads_max += 1
            self._handled(claim, TimeLimitExceeded())

    def _await_replacement(self, supervision: Supervision, hung: list[Claim], claims: int) -> None:
        """Hung jobs keep their leases, so that their next delivery does not run beside them."""
        for lease in self.leases:
            if lease.slot and any(claim.running for claim in lease.claims):
                lease.slot.limit(_latest_limit(lease.claims))
        if hung and not self.is_stopping():
            warn(self._runtime, "the handler of %r ignores its time limit, so the process ends", hung[0].running)
        if hung:
            supervision.replace_process()
        is_flushed = not any(claim.unacked or claim.is_flushing for claim in hung)
        is_rest = len(hung) == claims and self._tasks.running <= claims and is_flushed and not self._poller.running
        ttl = self._settings.result_ttl_of
        self.overdue = [
            Overdue(supervision.worker, self._acks.failure_of(claim, _exceeded(claim)), job.message_id, ttl(job.kind))
            for claim, job in ((it, it.jobs[0]) for it in hung if is_rest)
        ]

    async def _poll(self) -> None:
        slots_max = PARTITIONS_MAX if self._core.settings.batch_size > 1 else 1
        while not self.is_stopping():
            slots = min(self._settings.concurrency - self._occupied, slots_max)
            if slots <= 0 or self._suspect:
                await self._has_room.wait()
                continue
            self._polling = Poll(self._core.transport, self._settings, self._lost, self.may_pop)
            try:
                response = await self._polling.send(self._pops, slots)
            except Unavailable:
                continue
            finally:
                self._polling = None
            self._accept(response.value, response.sent_at)
            if not (response.value and response.value.claims):
                await self._runtime.sleep(response.sent_at + _POLL_INTERVAL - monotonic())

    def _abandon_poll(self) -> None:
        if self._polling:
            self._polling.close()

    def receive(self, popped: Popped | None, requested: float) -> None:
        """Takes what an ack has popped. The long poll gets the slots that remain free."""
        self._accept(popped, requested)
        self._offer_slots()

    def _offer_slots(self) -> None:
        if self._occupied < self._settings.concurrency and self._polling is None:
            self._has_room.set()

    def _accept(self, popped: Popped | None, requested: float) -> None:
        if popped is None:
            return
        self._is_filtered |= popped.is_filtered
        if not popped.claims:
            return
        if self._is_filtered and not popped.is_filtered:
            message = f"the group {self._settings.group!r} has lost its filter, or the broker does not support filters"
            self.fail(Conflict(message, code="where_mismatch"))
        lease = Lease(popped.lease_id, self._settings.lease, requested)
        lease.start_by = lease.received_at + popped.start_within
        if self._supervision:
            lease.slot = self._supervision.add(self._core, self._settings.lease, lease.id, requested)
        claims = [Claim(lease, jobs) for jobs in popped.claims]
        lease.claims.update(claims)
        self.leases.add(lease)
        self._occupied += len(claims)
        if self._suspect:
            # They are released, so that they do not share the suspect's fate.
            lease.end()
        elif popped.is_suspect:
            self._suspect, self._is_suspect_started = claims[0], False
        for claim in claims:
            others = self._claims.setdefault(claim.partition_id, [])
            for previous in filter(claim.excludes, others):
                # Its lease has ended, or the broker would not have delivered these messages.
                previous.cancel()
                previous.successors = (*previous.successors, claim)
                claim.predecessors += 1
            others.append(claim)
            if not claim.predecessors:
                self._advance(claim)

    def _advance(self, claim: Claim) -> None:
        if claim.releases:
            self._release_locks(claim, lambda: self._advance(claim))
        elif claim is self._suspect and not self._is_suspect_started:
            self._is_suspect_waiting = True
            self._wakeup.set()
        elif claim.jobs and not (claim.is_cancelled or self.is_stopping()):
            self._tasks.queue(self._handle(claim))
        else:
            self._finish(claim)

    async def _handle(self, claim: Claim) -> None:
        """Runs the handler for the claim's first job."""
        while self._runtime.is_overdue():
            await self._let_acks_through()
        if claim.is_cancelled or self.is_stopping() or monotonic() >= claim.lease.start_by:
            self._finish(claim)
            self._offer_slots()
            return
        if claim.lease.is_due():
            claim.lease.waiting.append(claim)
            self._renew(claim.lease)
            return
        if claim.lease.is_withdrawn(claim.jobs[0]):
            self._pass_withdrawn(claim)
            return
        job = claim.running = claim.jobs[0]
        if not self._settings.is_batch:
            job._link = self._checkpoints
        elif job.attempt == 1:
            followers: Iterable[Job] = itertools.islice(claim.jobs, 1, None)
            followers = itertools.takewhile(lambda other: not claim.lease.is_withdrawn(other), followers)
            if self._core.settings.hooks.middleware:
                # Middleware sees only the first job, and may take its headers for those of the whole batch.
                followers = itertools.takewhile(lambda other: _context(other) == _context(job), followers)
            job._lead(list(followers))
        claim.began, claim.interrupt = monotonic(), self._runtime.interrupter()
        if self._has_time_limits:
            claim.time_limit = self._settings.time_limit_of(job.kind)
            if self._supervision and claim.time_limit == math.inf:
                self._supervision.allow_blocking()
        if claim.lease.slot:
            claim.lease.slot.started(_latest_limit(claim.lease.claims if self._settings.time_limits else [claim]))
            claim.lease.slot.note_job(claim.key, _last_offset(job))
        RUNNING.set(job)
        outcome = await self._invoke(job)
        # Decided here, because a cancellation during the wait below does not undo a finished job.
        if outcome is None and claim.is_cancelled:
            outcome = Cancelled(f"{job} was cancelled")
        if claim.lease.slot:
            claim.lease.slot.ended()
            if self._settings.time_limits:
                claim.lease.slot.limit(_latest_limit(claim.lease.claims - {claim}))
            claim.interrupt = None
            while claim.lease.has_missed_renewal() and not self._is_aborted:
                self._renew(claim.lease)
                paused_at = monotonic()
                await self._runtime.sleep(0.01)
                # This wait does not count towards the time limit.
                claim.began += monotonic() - paused_at
        if claim.running is not job:
            self.abandoned -= 1
            self._tasks.threads_max -= 1
        elif not self._is_aborted:
            self._handled(claim, outcome)

    async def _let_acks_through(self) -> None:
        end = monotonic() + _TURN_WAIT
        await self._runtime.sleep(0)
        while monotonic() < end and any(it.is_acking or it.is_flushing for lease in self.leases for it in lease.claims):
            await self._runtime.sleep(0.002)

    def _handled(self, claim: Claim, outcome: BaseException | None) -> None:
        job, claim.running, claim.interrupt = claim.jobs[0], None, None
        job._close()
        claim.releases = job._releases
        # The thread that renews for a blocked event loop may have found the partition lost.
        claim.lease.cancel_withdrawn()
        is_withdrawn = claim.lease.is_withdrawn(job)
        if is_withdrawn and not job._followers:
            self._pass_withdrawn(claim)
            return
        # A handler may return early because it was cancelled, and one that blocks the event loop is never cancelled.
        if monotonic() >= claim.limit_at():
            cause, outcome = outcome, _exceeded(claim)
            outcome.__context__ = None if isinstance(cause, TimeLimitExceeded) else cause
        # The handler of a cancelled batch may have returned before its last job.
        if (outcome is not None or job._followers) and (claim.is_cancelled or is_withdrawn):
            if not is_withdrawn:
                claim.lease.started.append((claim.partition_id, _last_offset(job)))
            if is_withdrawn:
                warn(self._runtime, "a message of the batch from %r was cancelled, so the others are released", job)
            elif self._timed_out:
                warn(self._runtime, "%r was cancelled at the stop timeout", job)
            else:
                warn(self._runtime, "%r was cancelled because its lease is ending", job)
            self._finish(claim)
            self._offer_slots()
            return
        if job._no_room and job._has_failed_for_room(outcome) and not isinstance(outcome, TimeLimitExceeded):
            self._wait_for_room(claim, job._no_room)
        else:
            self._settle(claim, outcome)

    def _wait_for_room(self, claim: Claim, refusal: Full) -> None:
        job = claim.jobs[0]
        warn(self._runtime, "the writes of %r were refused, and it is tried again: %s", job, refusal)
        self._settle(claim, WaitForRoom(_REFUSAL_DELAY * 2 ** min(job.attempt - 1, _FULL_DOUBLINGS_MAX), str(refusal)))

    def _pass_withdrawn(self, claim: Claim) -> None:
        """Acknowledges a message that was cancelled in the broker."""
        warn(self._runtime, "the message of %r was cancelled, so the job and its writes are dropped", claim.jobs[0])
        self._after_flush(claim, lambda: self._acks.settle(claim, None, drops_writes=True))

    def _settle(self, claim: Claim, outcome: BaseException | None) -> None:
        if claim.releases and outcome is not None:
            # The next attempt may need them at once, in any worker.
            self._release_locks(claim, lambda: self._settle(claim, outcome))
            return
        job = claim.jobs[0]
        if outcome is not None and job._followers and not isinstance(outcome, Retry):
            warn(self._runtime, "the batch from %r failed, and is tried one message at a time", job, error=outcome)
            outcome = SplitBatch(outcome)
        elif isinstance(outcome, DeadLetter):
            warn(self._runtime, "%r becomes a dead letter: %s", job, outcome.reason)
        elif outcome is not None and not isinstance(outcome, Retry):
            warn(self._runtime, "%r failed", job, error=outcome)
        if not self._settings.pipeline_acks or self._settings.is_batch:
            self._acks.settle(claim, outcome)
        elif outcome is not None or has_writes(job):
            # Neither a failure nor a rollback completes the messages before it.
            self._after_flush(claim, lambda: self._acks.settle(claim, outcome))
        elif len(claim.jobs) > 1:
            claim.unacked = claim.jobs.popleft()
            self._advance(claim)
        else:
            claim.unacked = None
            self._after_flush(claim, lambda: self._acks.settle(claim, None))

    def _flush(self, claim: Claim) -> None:
        if claim.unacked and not claim.is_flushing:
            job, claim.unacked, claim.is_flushing = claim.unacked, None, True
            self._acks.complete_until(claim, job)

    def _after_flush(self, claim: Claim, action: Callable[[], None]) -> None:
        self._flush(claim)
        if claim.is_flushing:
            claim.after_flush = action
        else:
            action()

    def flushed(self, ack: Ack, is_accepted: bool) -> None:
        claim = ack.claim
        claim.is_flushing = False
        if not is_accepted:
            warn(self._runtime, "the ack of %r was not confirmed, so messages may be delivered again", ack.job)
            claim.cancel()
        action, claim.after_flush = claim.after_flush, None
        if action:
            self._after_flush(claim, action)

    def settled(self, ack: Ack, is_accepted: bool) -> None:
        claim = ack.claim
        claim.is_acking = False
        if not is_accepted:
            message = "the ack of %r was not confirmed, so the message may be delivered again"
            warn(self._runtime, message, claim.jobs[0])
            self._finish(claim)
            return
        if ack.frees_slot:
            claim.jobs.clear()
        else:
            for _ in range(1 + len(ack.job._followers)):
                claim.jobs.popleft()
        self._advance(claim)

    def committed(self, ack: Ack) -> None:
        self._has_committed = True
        self._refused.clear()
        self.settled(ack, True)

    def rolled_back(self, ack: Ack, error: QueenError) -> None:
        claim = ack.claim
        claim.is_acking = False
        if isinstance(error, Full):
            self._wait_for_room(claim, error)
            return
        if error.code == "duplicate":
            # Another run would push the same ID.
            self._settle(claim, DeadLetter(f"a push of the handler is a duplicate: {error}"))
            return
        if ack.job._is_result_refused(error):
            self._settle(claim, DeadLetter(f"{UNSTORABLE}: {error}"))
            return
        # Each unordered message counts as a partition.
        source = (claim.partition_id, ack.job.offset if claim.is_unordered else None)
        is_new = isinstance(error, Forbidden) and source not in self._refused
        if is_new:
            self._refused.add(source)
        is_about_message = isinstance(error, Invalid | Forbidden | NotFound | Conflict)
        # No message chooses the key of its result.
        if isinstance(error, Forbidden) and self._settings.result_ttl_of(ack.job.kind):
            is_about_message = count_of_writes(ack.job) != 1
        if not is_about_message or error.code == "cluster_version" or len(self._refused) >= _REFUSED_PARTITIONS:
            # No message is at fault, so none may use up its retries.
            self.fail(error)
            self._finish(claim)
        elif is_new and not self._has_committed:
            warn(self._runtime, "the writes of %r were refused, and it is tried again: %s", claim.jobs[0], error)
            self._settle(claim, Retry(_REFUSAL_DELAY))
        else:
            self._settle(claim, error)

    def _renew(self, lease: Lease) -> None:
        async def renew() -> None:
            try:
                await lease.renew(self._core.transport)
            finally:
                lease.is_renewing = False
            self._resume(lease)

        if not (lease.is_renewing or lease.is_ended):
            lease.is_renewing = True
            self._tasks.spawn(renew())

    def _resume(self, lease: Lease) -> None:
        if lease.waiting:
            waiting, lease.waiting = lease.waiting, []
            for claim in waiting:
                self._advance(claim)
            self._offer_slots()

    def _release_locks(self, claim: Claim, then: Callable[[], None]) -> None:
        async def release() -> None:
            for permit in claim.releases:
                await permit.release_after_job(self._core.transport)
            claim.releases = ()
            claim.is_acking = False
            then()
            self._offer_slots()

        # The lease may no longer cover the partition.
        claim.is_acking = True
        self._tasks.spawn(release())

    def _finish(self, claim: Claim) -> None:
        if claim.releases:
            self._release_locks(claim, lambda: self._finish(claim))
            return
        if claim.unacked or claim.is_flushing:
            self._after_flush(claim, lambda: self._finish(claim))
            return
        lease = claim.lease
        self._occupied -= 1
        others = self._claims[claim.partition_id]
        others.remove(claim)
        if not others:
            del self._claims[claim.partition_id]
        if claim is self._suspect:
            self._suspect = None
            self._has_room.set()
        lease.claims.discard(claim)
        if lease.slot and not lease.is_left_to_supervisor:
            lease.slot.forget_job(claim.key)
        if claim.jobs:
            lease.add_leftover(claim)
        if not lease.claims:
            lease.end()
            self.leases.discard(lease)
            if lease.has_leftovers and self._may_release(lease):
                self._tasks.spawn(lease.release(self._core.transport))
        for successor in claim.successors:
            successor.predecessors -= 1
            if not successor.predecessors:
                self._advance(successor)

    def _may_release(self, lease: Lease) -> bool:
        # A cancelled handler's lease expires instead, so that its attempt counts towards `maxDeliveries`.
        return (self.is_stopping() or not lease.has_cancelled_handler) and not lease.is_left_to_supervisor

    async def _release_partitions(self, lease: Lease, claims: list[Claim]) -> None:
        await lease.release_partitions(self._core.transport, claims)


def _latest_limit(claims: Iterable[Claim]) -> float:
    """When the last running job reaches its time limit. One without a limit must not excuse a runaway job."""
    return max((it.limit_at() for it in claims if it.running and it.time_limit < math.inf), default=math.inf)


def _last_offset(job: Job) -> int:
    return job._followers[-1].offset if job._followers else job.offset


def _exceeded(claim: Claim) -> TimeLimitExceeded:
    return TimeLimitExceeded(f"the job has run for more than {claim.time_limit} s")


def _context(job: Job) -> dict[str, str]:
    return job.headers | {"traceparent": ""}

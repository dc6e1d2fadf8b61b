"""Pops one task queue, renews its leases and sends its acks, in the library's threads.

Celery's threads take deliveries and report their outcomes. Nothing here waits for Celery's loop,
and that loop waits for the broker only with the solo pool.
"""

import threading
from collections import deque
from collections.abc import Iterator
from time import monotonic, sleep

from .._acks import Ack, Acks
from .._errors import Invalid, QueenError, Unavailable
from .._job import DeadLetter, WaitForRoom
from .._lease import Claim, Lease
from .._lost_pops import LostPops
from .._options import WorkerSettings
from .._poll import Poll
from .._pops import Popped, Pops
from .._runtime import log, warn
from . import _after_ack, _envelope, _requests, _retries, _versions
from ._broker import Broker
from ._delivery import Abandon, AckEarly, Delivery, Stage
from ._detached import DetachedRuns
from ._early_acks import EarlyAcks
from ._lookups import Lookup, keys_of
from ._names import GROUP
from ._releases import Releases
from ._reports import Reporter
from ._setup import QueueCheck
from ._slots import Slots
from ._source import POLL_INTERVAL, Wake
from ._traces import Traces

_THREADS_MAX = 8
# How long tasks for which no slot is left wait for one, before other workers get them.
_SURPLUS_WAIT = 0.5
# A retry that is due this soon is not worth waking.
_SHORT_WAIT = 1.0
_SWEEP_PAUSE = 0.01


class Feed:
    def __init__(self, broker: Broker, queue: str, slots: Slots, wake: Wake, reporter: Reporter | None) -> None:
        self.deliveries: dict[Claim, Delivery] = {}
        self._namespace = broker.names.kv
        self.slots = slots
        self.wake = wake
        self.check = QueueCheck(broker, queue)
        self.traces = Traces(broker.settings)
        self.reporter = reporter
        self._missing_hooks = _versions.missing_order_hooks()
        self._core = core = broker.client._cores.available()
        self._settings = WorkerSettings(queue, GROUP, lease=broker.settings.lease, start="earliest")
        self._pops = Pops(self._settings, core.settings.hooks)
        self._tasks = core.runtime.tasks(self._task_ended)
        self._tasks.threads_max = _THREADS_MAX
        self._lost = LostPops(core.transport, self._settings, self._task_ended)
        self._acks = Acks(core, self._settings, self._pops, self._lost, self._tasks, self)
        self._early = EarlyAcks(core.transport, self._namespace, self._pops, self._lost, self._tasks, self)
        self._detached = DetachedRuns()
        self._releases = Releases(core.transport, self._tasks)
        self._polling: Poll | None = None
        # By partition and offset.
        self._latest: dict[tuple[str, int], Claim] = {}
        # Oldest first, so that a sweep finds its deliveries near the front of `_ready`.
        self._leases: dict[Lease, None] = {}
        # Whichever thread removes a delivery from here owns it.
        self._ready: deque[Delivery] = deque()
        # By `Delivery.sequence`.
        self._taken: dict[int | str, Delivery] = {}
        self._outcomes: deque[tuple[Delivery, Exception | None]] = deque()
        self._has_room = core.runtime.signal()
        self._wakeup = core.runtime.signal()
        self._is_stopped = False
        self._stopped_at = 0.0
        self._is_closed = False
        self._drained = threading.Event()
        self._error: BaseException | None = None
        slots.feeds.append(self)
        if reporter:
            reporter.feeds.add(self)
        threading.Thread(target=core.runtime.run, args=(self._run(),), name="queen-feed", daemon=True).start()

    # Called by Celery's threads.

    @property
    def in_celery(self) -> int:
        return len(self._taken)

    def take(self) -> Delivery | None:
        if self._error:
            raise self._error
        if self._ready and not self._is_stopped and self.slots.may_deliver():
            for delivery in _scan(self._ready):
                if self._may_start(delivery) and self._remove_ready(delivery):
                    self._taken[delivery.sequence] = delivery
                    delivery.stage = Stage.IN_CELERY
                    return delivery
        return None

    def stop(self) -> None:
        """Ends the pops. The tasks that Celery has keep their leases."""
        self._stopped_at = self._stopped_at or monotonic()
        self._is_stopped = True
        if self.reporter:
            self.reporter.feeds.discard(self)
        self._has_room.set()
        self._wakeup.set()

    def close(self) -> None:
        """Sends the last acks and releases the leases, except those of tasks that still run."""
        self._is_closed = True
        self.stop()
        if jobs := [it.job for it, run in self._early.unstarted.copy().items() if not run.has_started]:
            log.warning("%r may be acked without having started, so a warm shutdown waits for the broker", jobs)
        if not self._drained.wait(min(self._settings.lease, self._core.transport.deadline)):
            log.warning("cannot release the tasks of %r, which return when their leases expire", self._settings.queue)
        while self._early.unstarted and not _requests.is_terminating():
            sleep(POLL_INTERVAL)

    def _may_start(self, delivery: Delivery) -> bool:
        if delivery.claim.lease.is_due() or delivery.is_lost() or self.slots.suspects.delays(delivery):
            return False
        # A run that has lost its lease may still be going on in this worker.
        return delivery.sequence not in self._taken

    def _remove_ready(self, delivery: Delivery) -> bool:
        try:
            self._ready.remove(delivery)
        except ValueError:
            return False
        return True

    def report(self, delivery: Delivery, outcome: Exception | None) -> None:
        self._outcomes.append((delivery, outcome))
        if isinstance(outcome, AckEarly) and not self._core.runtime.is_inside():
            # A slot of the pool is idle until the response, so a switch of threads is worth saving.
            self._core.runtime.run(self._settle_now())
        else:
            self._wakeup.set()

    async def _settle_now(self) -> None:
        self._settle_outcomes()

    # Called by `Slots`, `Acks` and `EarlyAcks`.

    def awaits_slot(self) -> bool:
        return self._polling is None and not self._is_stopped

    def offer_slots(self) -> None:
        if self.awaits_slot():
            self._has_room.set()

    def is_stopping(self) -> bool:
        return self._is_closed

    def may_pop(self) -> bool:
        return not self._is_stopped and self.slots.may_refill(self)

    def fail(self, error: BaseException) -> None:
        if self._is_stopped:
            warn(self._core.runtime, "the consumer of %r failed while it stopped: %r", self._settings.queue, error)
        self._error = self._error or error
        self.stop()
        self.wake()

    def receive(self, popped: Popped | None, requested: float) -> None:
        if popped and popped.claims:
            lease = Lease(popped.lease_id, self._settings.lease, requested)
            claims = [Claim(lease, jobs) for jobs in popped.claims]
            lease.claims.update(claims)
            self._leases[lease] = None
            deliveries = [self._admit(claim, popped.is_suspect) for claim in claims]
            if loading := [it for it in deliveries if it.stage is Stage.LOADING]:
                self._tasks.queue(self._load(lease, loading))
            self.wake()
        self.slots.offer()

    def settled(self, ack: Ack, is_accepted: bool) -> None:
        delivery = self.deliveries[ack.claim]
        if not is_accepted:
            warn(self._core.runtime, "the ack of %r was not confirmed, so the task may run again", ack.job)
            if not delivery.is_ordered:
                self._detached.end(delivery, ack.outcome)
        elif delivery.record and isinstance(ack.outcome, DeadLetter):
            self._tasks.spawn(_after_ack.remove_record(self._core.transport, self._namespace, delivery))
        if delivery.record and isinstance(ack.outcome, WaitForRoom) and ack.outcome.delay > _SHORT_WAIT:
            self._tasks.queue(_after_ack.wake_if_revoked(self._core.transport, self._namespace, delivery))
        self._finish(delivery, is_acked=is_accepted)

    # Only pipelined acks are flushed.
    flushed = settled

    def acked_early(self, delivery: Delivery, is_confirmed: bool) -> None:
        self._finish(delivery, is_acked=is_confirmed)
        if not is_confirmed:
            self.slots.offer()
        self.wake()

    def committed(self, ack: Ack) -> None:
        self.settled(ack, True)

    def rolled_back(self, ack: Ack, error: QueenError) -> None:
        if error.code == "kv_precondition":
            self._tasks.queue(self._settle_retry(self.deliveries[ack.claim]))
        else:
            self.fail(error)
            self.settled(ack, False)

    # The library's threads.

    async def _run(self) -> None:
        tick, sweep_at = min(self._settings.lease / 20, 0.25), 0.0
        self._tasks.spawn(self._poll())
        while self._has_requests() or self.deliveries or self._early.unstarted:
            await self._wakeup.wait(tick)
            try:
                self._settle_outcomes()
                if self._is_stopped or monotonic() >= sweep_at:
                    sweep_at = monotonic() + tick / 2
                    self._sweep()
                    # Each lease wakes a stopped feed, and each sweep visits all leases.
                    await self._core.runtime.sleep(_SWEEP_PAUSE if self._is_stopped else 0)
            except Exception as error:
                self.fail(error)
        self.slots.feeds.remove(self)
        self._tasks.close()
        self._lost.close()
        self._drained.set()

    def _has_requests(self) -> bool:
        return self._tasks.running > 0 or self._lost.delays_stop(self._stopped_at)

    def _task_ended(self, error: BaseException | None) -> None:
        if error:
            self.fail(error)
        elif self._is_stopped:
            self._wakeup.set()

    async def _poll(self) -> None:
        while not self._is_stopped:
            if not (slots := self.slots.for_poll()):
                await self._has_room.wait()
                continue
            self._polling = Poll(self._core.transport, self._settings, self._lost, lambda: not self._is_stopped)
            try:
                response = await self._polling.send(self._pops, slots)
            except Unavailable:
                # A poll has no deadline, so it was withdrawn.
                continue
            finally:
                self._polling = None
            self.receive(response.value, response.sent_at)
            if not (self._is_stopped or (response.value and response.value.claims)):
                await self._core.runtime.sleep(response.sent_at + POLL_INTERVAL - monotonic())

    def _admit(self, claim: Claim, is_suspect: bool) -> Delivery:
        job = claim.jobs[0]
        if earlier := self._latest.get((claim.partition_id, claim.first)):
            self._supersede(self.deliveries[earlier])
        self._latest[claim.partition_id, claim.first] = claim
        if running := self._detached.take_running(job):
            running.attach(claim)
            self.deliveries[claim] = running
            self._taken[running.sequence] = running
            warn(self._core.runtime, "%r has a lease again", job)
            return running
        delivery = self.deliveries[claim] = Delivery(claim, self)
        try:
            delivery.envelope = _envelope.unpack(job.data)
        except ValueError as error:
            self._settle(delivery, DeadLetter(str(error)))
            return delivery
        has_run, outcome = self._detached.take_outcome(job)
        if has_run:
            self._settle(delivery, outcome)
        elif delivery.is_ordered and self._missing_hooks:
            missing = ", ".join(self._missing_hooks)
            self.fail(Invalid(f"ordered tasks need {missing}, which this Celery lacks: install a supported version"))
            self._settle(delivery, Abandon())
        elif is_suspect and (wait := self.slots.suspects.admit(delivery)):
            self._settle(delivery, wait)
        elif not keys_of(delivery):
            self._make_ready(delivery)
        return delivery

    def _supersede(self, earlier: Delivery) -> None:
        """A redelivery can arrive before a renewal or an ack has shown that a lease is lost."""
        earlier.claim.cancel()
        self._review(earlier, is_unwanted=False)
        if earlier.is_completed and not earlier.is_ordered:
            self._detached.end(earlier, None)

    def _lookup(self, lease: Lease) -> Lookup:
        return Lookup(self._core.transport, self._namespace, lambda: not lease.is_ended)

    async def _load(self, lease: Lease, deliveries: list[Delivery]) -> None:
        lookup = self._lookup(lease)
        try:
            found = await lookup.read([key for delivery in deliveries for key in keys_of(delivery)])
            outcomes = [await lookup.apply(delivery, found) for delivery in deliveries]
        except QueenError as error:
            self._give_up(deliveries, error)
            return
        for delivery, outcome in zip(deliveries, outcomes, strict=True):
            if outcome:
                self._settle(delivery, outcome)
            else:
                self._make_ready(delivery)
        self.wake()

    def _give_up(self, deliveries: list[Delivery], error: QueenError) -> None:
        if not isinstance(error, Unavailable):
            self.fail(error)
        for delivery in deliveries:
            warn(self._core.runtime, "cannot read the keys of %r, which is delivered again: %s", delivery.job, error)
            self._settle(delivery, Abandon())

    def _make_ready(self, delivery: Delivery) -> None:
        delivery.annotate()
        if delivery.is_ordered:
            delivery.sequence = delivery.claim.partition_id
        delivery.stage = Stage.READY
        self._ready.append(delivery)

    def _settle_outcomes(self) -> None:
        while self._outcomes:
            delivery, outcome = self._outcomes.popleft()
            if delivery.stage is Stage.IN_CELERY:
                self._settle(delivery, outcome)
            elif delivery.stage is Stage.DETACHED:
                self._detached.end(delivery, outcome)
        if any(feed._ready for feed in self.slots.feeds):
            self.wake()

    def _settle(self, delivery: Delivery, outcome: Exception | None) -> None:
        claim, job = delivery.claim, delivery.job
        delivery.stage = Stage.SETTLING
        delivery.is_completed = outcome is None
        execution, delivery.execution = delivery.execution, None
        if self._taken.get(delivery.sequence) is delivery:
            del self._taken[delivery.sequence]
        if execution:
            if isinstance(outcome, AckEarly) and not claim.lease.is_withdrawn(job):
                self._early.add(delivery, execution)
                return
            execution.decide(may_start=False)
            if isinstance(outcome, AckEarly):
                self.wake()
        if claim.lease.is_withdrawn(job):
            self._acks.settle(claim, None, drops_writes=True)
        elif isinstance(outcome, Abandon):
            claim.cancel()
            self._finish(delivery, is_acked=False)
            self.slots.offer()
            if not (delivery.is_interrupted and execution and execution.has_started):
                self._releases.abandon(claim)
        else:
            if isinstance(outcome, DeadLetter):
                warn(self._core.runtime, "%r becomes a dead letter: %s", job, outcome.reason)
            elif outcome is None and delivery.is_ordered:
                # Celery acks a retried task like a finished one. Only the broker knows which it is.
                job._kv.clear()
                _retries.remove(job, self._namespace, _retries.record_key(job), delivery.record)
            self._acks.settle(claim, outcome)

    async def _settle_retry(self, delivery: Delivery) -> None:
        key, lease = _retries.record_key(delivery.job), delivery.claim.lease
        try:
            record = delivery.record = (await self._lookup(lease).read([key])).get(key)
        except QueenError as error:
            self._give_up([delivery], error)
            return
        # A record under another lease is from a run that this one has superseded.
        self._settle(delivery, _retries.wait_for(record) if record and record.value["lease"] == lease.id else None)

    def _finish(self, delivery: Delivery, *, is_acked: bool) -> None:
        lease = delivery.claim.lease
        del self.deliveries[delivery.claim]
        if self._latest.get(place := (delivery.claim.partition_id, delivery.claim.first)) is delivery.claim:
            del self._latest[place]
        self.slots.suspects.forget(delivery)
        lease.claims.discard(delivery.claim)
        lease.has_leftovers |= not is_acked
        if not lease.claims:
            lease.end()
            self._leases.pop(lease, None)
            self._releases.finish(lease)

    def _sweep(self) -> None:
        self._early.sweep()
        is_blocked = self.slots.is_blocked()
        if self._polling and is_blocked:
            self._polling.end(self._tasks)
        if self._polling and self._is_stopped:
            self._polling.end(self._tasks)
            if not self._polling.delays_stop(self._stopped_at):
                self._polling.close()
        for lease in list(self._leases):
            if not lease.is_ended and lease.is_expiring():
                lease.end()
            elif lease.is_due() and not (lease.is_renewing or lease.is_ended):
                lease.is_renewing = True
                self._tasks.spawn(self._renew(lease))
            deliveries = [self.deliveries[claim] for claim in lease.claims]
            is_unwanted = self._is_stopped or self._is_surplus(deliveries)
            if is_blocked and not lease.is_ended:
                self._give_back(lease, deliveries)
            for delivery in deliveries:
                self._review(delivery, is_unwanted)
        if self._is_closed and not self._has_requests() and all(it.is_running() for it in self.deliveries.values()):
            self._drained.set()

    def _give_back(self, lease: Lease, deliveries: list[Delivery]) -> None:
        """If the broker cannot release a part of a lease, the tasks get an uncounted `retry`."""

        async def release() -> None:
            is_released = await lease.release_partitions(self._core.transport, [it.claim for it in leaving])
            for delivery in leaving:
                if is_released:
                    self._finish(delivery, is_acked=True)
                else:
                    self._settle(delivery, WaitForRoom(0.001, "Celery worker is busy"))
            self.slots.offer()

        is_needed = any(it.stage in (Stage.IN_CELERY, Stage.LOADING) for it in deliveries)
        leaving = [it for it in deliveries if it.stage is Stage.READY and self._remove_ready(it)]
        if is_needed and leaving:
            self._tasks.spawn(release())
            return
        for delivery in leaving:
            self._settle(delivery, Abandon())

    def _is_surplus(self, deliveries: list[Delivery]) -> bool:
        """Only a whole lease is given back, which every release of the broker supports."""
        limit = monotonic() - _SURPLUS_WAIT
        return self.slots.free() < 0 and all(it.stage is Stage.READY and it.arrived_at < limit for it in deliveries)

    def _review(self, delivery: Delivery, is_unwanted: bool) -> None:
        if delivery.stage is Stage.READY:
            if (is_unwanted or delivery.is_lost()) and self._remove_ready(delivery):
                self._settle(delivery, Abandon())
        elif delivery.stage is Stage.IN_CELERY:
            is_dropped = self._is_stopped and delivery.execution and delivery.execution.is_dropped()
            if is_dropped or (self._is_closed and not delivery.is_running()):
                # Behind the outcomes that Celery has already reported.
                delivery.end(Abandon())
            elif delivery.is_lost() and delivery.execution:
                delivery.claim.lease.has_cancelled_handler |= delivery.is_running()
                if delivery.is_running() and delivery.execution.may_outlive_lease():
                    self._detach(delivery)
                elif not delivery.is_interrupted:
                    delivery.is_interrupted = True
                    self._core.runtime.later(delivery.execution.interrupt)

    def _detach(self, delivery: Delivery) -> None:
        """Frees the run's slot, because only a pop can bring its redelivery."""
        warn(self._core.runtime, "%r has lost its lease and goes on: another worker may repeat it", delivery.job)
        self._detached.add(delivery)
        del self._taken[delivery.sequence]
        self._finish(delivery, is_acked=False)
        self.slots.offer()

    async def _renew(self, lease: Lease) -> None:
        try:
            await lease.renew(self._core.transport)
        finally:
            lease.is_renewing = False
        self._wakeup.set()
        if not lease.is_ended:
            await self.check.refresh(self._core.transport)


def _scan(ready: deque[Delivery]) -> Iterator[Delivery]:
    """Most callers need only the first. The rest is copied, because another thread changes it."""
    try:
        yield ready[0]
    except IndexError:
        return
    yield from ready.copy()

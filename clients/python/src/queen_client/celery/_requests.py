"""Ties a worker's request to its lease, through the internals of Celery's worker."""

import inspect
import sys
import threading
import weakref
from concurrent.futures import Future
from contextlib import nullcontext
from functools import cache, partial
from time import monotonic
from typing import Any, NoReturn

from billiard.common import TERM_SIGNAME
from billiard.einfo import ExceptionWithTraceback
from celery import VERSION
from celery.concurrency.prefork import TaskPool as PreforkPool
from celery.concurrency.solo import TaskPool as SoloPool
from celery.exceptions import (
    Reject,
    Retry,
    TaskPredicate,
    TaskRevokedError,
    Terminated,
    TimeLimitExceeded,
    WorkerTerminate,
)
from celery.worker import state

from .._job import DeadLetter, WaitForRoom
from .._runtime import log
from . import _apps
from ._delivery import Abandon, AckEarly, Delivery
from ._gate import Gate
from ._placement import order_refusal
from ._reports import Start

# The errors after which Celery acks or requeues a task, whatever its `acks_on_failure_or_timeout`.
_NOT_REJECTED = (TaskPredicate, Terminated, TimeLimitExceeded)
# The fraction of a lease for which a kill waits for Celery's loop.
_LOOP_WAIT = 0.05
_gate_of = cache(Gate)


def on_received(sender: Any, request: Any, **_: object) -> None:
    """Handles the signal `task_received`, whose sender is the worker's consumer."""
    delivery = getattr(request.message, "received", None)
    if isinstance(delivery, Delivery):
        execution = delivery.execution = _Execution(sender, request, delivery)
        delivery.feed.check.check_task(request.task, delivery.envelope["properties"])
        # Weak, so that a request and its arguments are freed without the garbage collector.
        request.on_failure = partial(_on_failure, weakref.ref(request), weakref.ref(execution))
        request.on_success = partial(_on_success, weakref.ref(request), weakref.ref(execution), sender.pool.is_green)
        if isinstance(sender.pool, SoloPool) and request.task.acks_late:
            request.cancel = _interrupt_solo


def note_revocation(delivery: Delivery) -> None:
    """Celery then discards the task, and tells its result backend and its chord."""
    state.revoked.add(delivery.envelope["headers"].get("id"))


def is_terminating() -> bool:
    """Whether a cold shutdown has begun. The variable can hold the exit code 0."""
    if state.should_terminate is not None and state.should_terminate is not False:
        return True
    # Celery 5.5 sets it only after its signal handler has stopped the pool.
    return VERSION < (5, 6) and _apps.is_in_cold_shutdown()


def _on_failure(reference: Any, run: Any, exc_info: Any, *arguments: object, **options: object) -> Any:
    request, error = reference(), exc_info.exception
    delivery: Delivery = request.message.received
    if isinstance(error, ExceptionWithTraceback):
        error = error.exc
    delivery.has_raised_reject = isinstance(error, Reject)
    # A retry has the exception that caused it, if any.
    cause = getattr(error, "exc", None) if isinstance(error, TaskPredicate) else error
    # Celery rejects such a task itself. Version 5.7 has a setting for failures alone.
    acks = request.task.acks_on_failure if VERSION >= (5, 7) else request.task.acks_on_failure_or_timeout
    is_rejected = not acks and not isinstance(error, _NOT_REJECTED)
    if isinstance(error, Reject) or is_rejected:
        # The broker counts the rejection of a message that still has its lease.
        _report_end(delivery, run(), has_failed=None if request.task.acks_late else True)
    elif isinstance(error, Retry) and cause is None:
        _report_end(delivery, run(), has_failed=None)
    else:
        _report_end(delivery, run(), has_failed=cause is not None)
    result = type(request).on_failure(request, exc_info, *arguments, **options)
    if isinstance(cause, BaseException) and not isinstance(cause, Terminated):
        delivery.feed.traces.add(delivery.job, request.hostname, cause)
    return result


def _on_success(reference: Any, run: Any, is_green: bool, result: Any, **options: object) -> Any:
    """gevent's pool reports a task that a shutdown has killed as a success, which Celery would ack."""
    request = reference()
    delivery: Delivery = request.message.received
    is_killed = is_green and result == (False, None, None) and result[0] is False
    # Celery passes a failure on to `on_failure`.
    if not result[0]:
        _report_end(delivery, run(), has_failed=None if is_killed else False)
    if is_killed and request.task.acks_late and request.id not in state.revoked:
        return delivery.end(Abandon())
    return type(request).on_success(request, result, **options)


def _interrupt_solo(*_: object, **__: object) -> NoReturn:
    """A cold shutdown calls this on the task's stack. Celery's own method would fail the task, and ack it.

    The message is not given back here, because the task may catch the exception, and retry or finish.
    """
    # Celery would set it after this call, and the worker must also end if the task catches the exception.
    state.should_terminate = 0
    raise WorkerTerminate(0)


def _report_end(delivery: Delivery, run: "_Execution | None", *, has_failed: bool | None) -> None:
    if run and delivery.feed.reporter:
        delivery.feed.reporter.end(run, has_failed=has_failed)


def _keep_once_written(job: Any) -> Any:
    """A closing pool forgets each job whose start it has not seen, and so never reports that start."""
    if job is None:
        return None
    reference = weakref.ref(job)

    def discard() -> None:
        if (it := reference()) is not None and it._write_to is None:
            type(it).discard(it)

    job.discard = discard
    return job


class _Execution:
    def __init__(self, consumer: Any, request: Any, delivery: Delivery) -> None:
        self._consumer = consumer
        self._request = request
        self._delivery = delivery
        self._is_prefork = isinstance(consumer.pool, PreforkPool)
        self._is_in_pool = False
        self._killing = threading.Lock()
        self.has_started = False
        self._decided = threading.Event()
        self._may_start = False
        # After an early ack, whoever takes it starts the task or publishes it again.
        self._turn = threading.Lock()
        self._pool_job: Any = None
        self._future: Future[None] | None = None
        request.execute_using_pool = self._execute
        if not self._is_prefork:
            # Celery leaves acks to its loop, which a solo task or a shutdown blocks. With prefork
            # that is needed: at a time limit, it acks before it kills the process.
            request._on_ack = request.message.ack_log_error
            request.on_reject = request.message.reject_log_error

    def is_running(self) -> bool:
        return self._request in state.active_requests

    def may_outlive_lease(self) -> bool:
        cancels = self._consumer.app.conf.worker_cancel_long_running_tasks_on_connection_loss
        return not (cancels or self._delivery.needs_lease())

    def decide(self, *, may_start: bool) -> None:
        self._may_start = may_start
        self._decided.set()

    def is_pool_closed(self) -> bool:
        """Other pools than prefork finish a task that waits in `_accepted`."""
        return self._is_prefork and not self._consumer.pool.active

    def is_dropped(self) -> bool:
        if self._future:
            return self._future.cancelled()
        return self.is_pool_closed() and not self._is_in_pool

    def may_still_start(self) -> bool:
        """Whether it was written to a process of the pool, which may exit without reading it."""
        job, pool = self._pool_job, self._consumer.pool
        return job is not None and job._write_to is not None and (pool._state != pool.TERMINATE or is_terminating())

    def take_back(self) -> bool:
        if self._turn.acquire(blocking=False):
            return True
        return self._pool_job is not None and not (self.may_still_start() or self.has_started)

    def interrupt(self) -> None:
        """A task that is in the pool but has not started is stopped by `_accepted`."""
        if not self._is_in_pool:
            self._delivery.end(Abandon())
        elif self._is_prefork:
            # A running loop may be giving the process its next task, so the kill is left to it.
            # A loop that is blocked, or has ended for a shutdown, does neither.
            fallback = threading.Timer(self._delivery.claim.lease._length * _LOOP_WAIT, self._kill)
            fallback.daemon = True
            fallback.start()
            self._consumer.call_soon(self._kill)
        elif self.is_running():
            log.error("task %s has lost its lease, and this pool cannot stop it: it may run twice", self._name())

    def _execute(self, pool: Any, **options: object) -> Any:
        request = self._request
        del request.execute_using_pool
        if self._is_prefork:
            return _gate_of(self._consumer).add(self._step)
        self._enter_pool()
        request.on_accepted = self._accepted
        try:
            with self._delivery.feed.slots.blocking() if isinstance(pool, SoloPool) else nullcontext():
                job = request.execute_using_pool(pool, **options)
        except WorkerTerminate:
            if request.task.acks_late:
                _report_end(self._delivery, self, has_failed=None)
                self._delivery.end(Abandon())
            raise
        # Only the thread pool has futures.
        self._future = getattr(job, "f", None)
        return job

    def _enter_pool(self) -> None:
        request = self._request
        self._is_in_pool = True
        if self._is_too_late():
            self._skip_lost()
        if self._delivery.is_ordered and (refusal := order_refusal(request.task)):
            backend = request.task.backend
            backend.mark_as_failure(request.id, refusal, request=request._context, store_result=request.store_errors)
            self._skip(DeadLetter(str(refusal)))

    def _is_too_late(self) -> bool:
        return self._delivery.is_at_risk() if self._request.task.acks_late else self._delivery.is_lost()

    def _step(self) -> bool:
        """See `_gate.Step`. Every end, also by a time limit or a lost child, makes the job ready."""
        if not self._is_in_pool:
            self._enter_pool()
            if self._request.task.acks_late:
                self.decide(may_start=True)
            elif self._consumer.hub:
                self._delivery.end(AckEarly())
            else:
                self._await_ack()
        if self._pool_job is None:
            if self._decided.is_set() and not self.is_pool_closed():
                self._submit()
        elif self._pool_job.ready():
            # The job refers to this object, and holds the task's arguments.
            self._pool_job = None
            return False
        # A consumer that restarts makes the pool forget the tasks that have not started.
        return self.has_started or not self._delivery.feed.is_stopping()

    def _submit(self) -> None:
        self._take_turn()
        self._request.on_accepted = self._accepted
        try:
            self._pool_job = _keep_once_written(self._request.execute_using_pool(self._consumer.pool))
        except TaskRevokedError:
            # Nothing is left to start or to publish again. The loop must send Celery's ack.
            self.has_started = True
            self._delivery.feed.wake()
            raise

    def _take_turn(self) -> None:
        if not (self._may_start and self._turn.acquire(blocking=False)):
            self._skip_lost()

    def _await_ack(self) -> None:
        self._delivery.end(AckEarly())
        # gevent's time limit is already running, and must not fail a task that has not started.
        timeout_type: Any = getattr(sys.modules.get("gevent"), "Timeout", ())
        expired = None
        while not self._decided.is_set():
            if is_terminating():
                raise TaskRevokedError(self._request.id)
            try:
                self._decided.wait(1)
            except timeout_type as timeout:
                expired = timeout
        if expired is not None:
            expired.cancel()
            expired.start()

    def _accepted(self, pid: int, time_accepted: float) -> None:
        """With prefork the task has already started. Other pools call this just before it."""
        request = self._request
        vars(request).pop("on_accepted", None)
        if not self._is_prefork:
            if self._is_too_late():
                self._skip_lost()
            if not request.task.acks_late:
                self._await_ack()
                self._take_turn()
                time_accepted = monotonic()
        self.has_started = True
        request.on_accepted(pid, time_accepted)
        if reporter := self._delivery.feed.reporter:
            job = self._delivery.job
            reporter.add(self, Start(job.partition, job.offset, time_accepted, not request.task.acks_late))
        if self._is_prefork and request.task.acks_late:
            self._kill()
            if is_terminating() and self.is_running():
                # Celery has cancelled only the tasks whose start it had seen, and would wait for this one.
                # One that is already acked may finish, because it would not be delivered again.
                self._cancel(TERM_SIGNAME)

    def _kill(self) -> None:
        if not self._delivery.is_lost() or self.may_outlive_lease():
            return
        if self.is_running() and not self._request.acknowledged and self._killing.acquire(blocking=False):
            log.error("task %s has lost its lease, so its process is killed", self._name())
            self._cancel("KILL")
            self._delivery.end(Abandon())

    def _cancel(self, signal: str) -> None:
        """Stores no `RETRY`, which could replace the result of the task's next run."""
        request, pool = self._request, self._consumer.pool
        if "emit_retry" in inspect.signature(request.cancel).parameters:
            request.cancel(pool, signal=signal, emit_retry=False)
            return
        request._already_cancelled = True
        request._announce_cancelled = lambda **_: state.task_ready(request)
        request.cancel(pool, signal=signal)
        request.send_event("task-cancelled")

    def _skip_lost(self) -> NoReturn:
        log.warning("task %s is not started, because its lease was not renewed: it is delivered again", self._name())
        self._skip(Abandon() if self._delivery.is_lost() else WaitForRoom(0.001, "Celery worker's renewal is late"))

    def _skip(self, outcome: Exception) -> NoReturn:
        """The worker frees the task's place in the pool when it gets this exception."""
        request = self._request
        self._delivery.end(outcome)
        state.reserved_requests.discard(request)
        # The next delivery of the task may have arrived already.
        if state.requests.get(request.id) is request:
            state.task_ready(request)
        raise TaskRevokedError(request.id)

    def _name(self) -> str:
        return f"{self._request.name}[{self._request.id}]"

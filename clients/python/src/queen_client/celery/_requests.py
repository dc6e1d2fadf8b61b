"""Ties a worker's request to its lease. All uses of the internals of Celery's worker are here."""

import threading
from typing import Any, NoReturn

from celery.concurrency.prefork import TaskPool as PreforkPool
from celery.exceptions import TaskRevokedError
from celery.worker import state

from .._job import DeadLetter, Retry
from .._runtime import log
from ._delivery import Abandon, Delivery
from ._placement import order_refusal

# The fraction of a lease for which a kill waits for Celery's loop.
_LOOP_WAIT = 0.05


def on_received(sender: Any, request: Any, **_: object) -> None:
    """Handles the signal `task_received`, whose sender is the worker's consumer."""
    delivery = getattr(request.message, "received", None)
    if isinstance(delivery, Delivery):
        delivery.execution = _Execution(sender, request, delivery)
        delivery.check.check_task(request.task)


def note_revocation(delivery: Delivery) -> None:
    """Celery then discards the task, and tells its result backend and its chord."""
    state.revoked.add(delivery.envelope["headers"].get("id"))


class _Execution:
    def __init__(self, consumer: Any, request: Any, delivery: Delivery) -> None:
        self._consumer = consumer
        self._request = request
        self._delivery = delivery
        self._is_prefork = isinstance(consumer.pool, PreforkPool)
        self._is_in_pool = False
        self._killing = threading.Lock()
        request.execute_using_pool = self._execute
        if not self._is_prefork:
            # Celery leaves acks to its loop, which a solo task or a shutdown blocks. With prefork
            # that is needed: at a time limit, it acks before it kills the process.
            request._on_ack = request.message.ack_log_error
            request.on_reject = request.message.reject_log_error

    def is_running(self) -> bool:
        return self._request in state.active_requests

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
        self._is_in_pool = True
        if self._delivery.is_at_risk():
            self._skip_lost()
        if self._delivery.is_ordered and (refusal := order_refusal(request.task)):
            backend = request.task.backend
            backend.mark_as_failure(request.id, refusal, request=request._context, store_result=request.store_errors)
            self._skip(DeadLetter(str(refusal)))
        request.on_accepted = self._accepted
        return request.execute_using_pool(pool, **options)

    def _accepted(self, pid: int, time_accepted: float) -> None:
        """With prefork the task has already started. Other pools call this just before it."""
        request = self._request
        vars(request).pop("on_accepted", None)
        if not self._is_prefork and self._delivery.is_at_risk():
            self._skip_lost()
        request.on_accepted(pid, time_accepted)
        if self._is_prefork and self._delivery.is_lost():
            self._kill()

    def _kill(self) -> None:
        # An early ack may still succeed, and the task would then never be delivered again.
        if self.is_running() and not self._request.acknowledged and self._killing.acquire(blocking=False):
            log.error("task %s has lost its lease, so its process is killed", self._name())
            self._request.cancel(self._consumer.pool, signal="KILL", emit_retry=False)
            self._delivery.end(Abandon())

    def _skip_lost(self) -> NoReturn:
        log.warning("task %s is not started, because its lease has not been renewed", self._name())
        self._skip(Abandon() if self._delivery.is_lost() else Retry(0))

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

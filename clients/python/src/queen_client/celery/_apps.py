"""Looks up Celery's tasks and settings, which kombu does not pass to a transport."""

import sys
import traceback
from collections.abc import Iterator
from typing import Any

from celery import _state

# Celery's functions that send the rest of a call that was accepted earlier.
_CONTINUATIONS = {
    "celery.app.builtins": ("unlock_chord",),
    "celery.app.task": ("retry", "replace", "add_to_chord"),
    "celery.app.trace": ("_dispatch_callbacks_and_chain",),
    "celery.backends.base": ("mark_as_done", "mark_as_failure", "mark_as_revoked", "_call_task_errbacks"),
    "celery.worker.request": ("_retry_worker_lost",),
}


def find_task(name: str) -> Any:
    """None if this process does not have the task, as with `send_task`."""
    if (task := _state.get_current_app()._tasks.get(name)) is not None:
        return task
    # A new thread has no current application.
    return next((app._tasks[name] for app in list(_state._get_active_apps()) if name in app._tasks), None)


def running_request() -> Any:
    task = _state.get_current_worker_task()
    return task.request if task else None


def is_continuing() -> bool:
    callers = list(_callers())
    # In Celery 5.5, `trace_task` itself sends a task's callbacks and the rest of its chain.
    if [function for _, function in callers[-2:]] == ["apply_async", "trace_task"]:
        return True
    return any(function in _CONTINUATIONS.get(module, ()) for module, function in callers)


def is_replacing() -> bool:
    return ("celery.app.task", "replace") in _callers()


def is_storing_result() -> bool:
    return ("celery.backends.rpc", "store_result") in _callers()


def discards_message_count() -> bool:
    return ("kombu.entity", "_create_queue") in _callers()


def is_in_cold_shutdown() -> bool:
    return ("celery.apps.worker", "on_cold_shutdown") in _callers()


def has_connection_timeout(seconds: float) -> bool:
    apps = list(_state._get_active_apps())
    return any(app.configured and app.conf.broker_connection_timeout == seconds for app in apps)


def _callers() -> Iterator[tuple[str, str]]:
    """Nothing in a message tells whether Celery or the task's own code has sent it."""
    for frame, _ in traceback.walk_stack(sys._getframe()):
        yield frame.f_globals.get("__name__", ""), frame.f_code.co_name
        # An eager task can run inside another.
        if frame.f_code.co_name == "trace_task":
            return


def is_task_consumer(callback: object) -> bool:
    """Whether a callback of kombu's `Consumer` passes its messages to a worker's pool."""
    on_message = getattr(getattr(callback, "__self__", None), "on_message", None)
    return getattr(on_message, "__name__", None) == "on_task_received"


def is_event_exchange(exchange: str) -> bool:
    if exchange == "celeryev":
        return True
    return any(app.configured and app.conf.event_exchange == exchange for app in list(_state._get_active_apps()))


def uses_rpc_backend() -> bool:
    app = _state.get_current_app()
    return bool(app.configured) and str(app.conf.result_backend).startswith("rpc")

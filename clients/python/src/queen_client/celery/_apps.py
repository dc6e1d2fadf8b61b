"""Looks up Celery's tasks and settings, which kombu does not pass to a transport."""

from typing import Any

from celery import _state


def find_task(name: str) -> Any:
    """None if this process does not have the task, as with `send_task`."""
    if (task := _state.get_current_app()._tasks.get(name)) is not None:
        return task
    # A new thread has no current application.
    return next((app._tasks[name] for app in list(_state._get_active_apps()) if name in app._tasks), None)


def running_request() -> Any:
    task = _state.get_current_worker_task()
    return task.request if task else None


def is_event_exchange(exchange: str) -> bool:
    if exchange == "celeryev":
        return True
    return any(app.configured and app.conf.event_exchange == exchange for app in list(_state._get_active_apps()))


def uses_rpc_backend() -> bool:
    app = _state.get_current_app()
    return bool(app.configured) and str(app.conf.result_backend).startswith("rpc")

"""The versions of Celery that the transport is tested with, and what it needs from the others."""

import pkgutil
import warnings
from functools import cache

import celery

TESTED = ("5.5", "5.6", "5.7")

# With these, a task without a lease is skipped or killed, and a retry or replacement is recognized.
_ORDER_HOOKS = {
    "celery._state": ("get_current_worker_task",),
    "celery.app.task.Task": ("replace",),
    "celery.worker.consumer.Consumer": ("call_soon",),
    "celery.worker.request.Request": ("execute_using_pool", "on_accepted", "cancel", "acknowledged", "_context"),
    "celery.worker.state": ("active_requests", "reserved_requests", "requests", "task_ready"),
}


def warn_if_untested() -> None:
    if ".".join(celery.__version__.split(".")[:2]) not in TESTED:
        text = f"the Queen transport is not tested with Celery {celery.__version__}: use {TESTED[0]} to {TESTED[-1]}"
        warnings.warn(text, RuntimeWarning, stacklevel=2)


@cache
def missing_order_hooks() -> list[str]:
    """The internals that order relies on, and that the installed Celery lacks."""
    hooks = (f"{owner}.{name}" for owner, names in _ORDER_HOOKS.items() for name in names)
    return [hook for hook in hooks if not _exists(hook)]


def _exists(name: str) -> bool:
    try:
        pkgutil.resolve_name(name)
    except (ImportError, AttributeError):
        return False
    return True

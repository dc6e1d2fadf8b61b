"""Gives a job the database connections that Django gives a request, if the process uses Django."""

import importlib
import sys
from collections.abc import Iterator
from contextlib import contextmanager


def is_used() -> bool:
    return "django.db" in sys.modules and bool(sys.modules["django.conf"].settings.configured)


@contextmanager
def recycled_connections() -> Iterator[None]:
    """Closes the calling thread's connections that are broken, or older than CONN_MAX_AGE."""
    recycle = sys.modules["django.db"].close_old_connections if is_used() else lambda: None
    recycle()
    try:
        yield
    finally:
        recycle()


async def recycle_async_connections() -> None:
    """Async handlers share one thread's connections, so those are checked only after a job has failed."""
    if is_used():
        await importlib.import_module("asgiref.sync").sync_to_async(sys.modules["django.db"].close_old_connections)()

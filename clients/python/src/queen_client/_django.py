"""Gives a job the database connections that Django gives a request, if the process uses Django."""

import importlib
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any


def is_used() -> bool:
    return "django.db" in sys.modules and bool(sys.modules["django.conf"].settings.configured)


class Connections:
    """The connections of one worker's handlers. Django keeps them for each thread."""

    def __init__(self) -> None:
        # A database that drops one connection has usually dropped all, and a message must not fail once on each.
        self._errors = 0
        self._errors_at_check: dict[int, int] = {}

    @contextmanager
    def recycled(self) -> Iterator[None]:
        """Closes the calling thread's connections that are broken, or older than CONN_MAX_AGE."""
        if not is_used():
            yield
            return
        recycle, thread, errors = sys.modules["django.db"].close_old_connections, threading.get_ident(), self._errors
        if self._errors_at_check.get(thread, 0) != errors:
            self._errors_at_check[thread] = errors
            _close_broken()
        recycle()
        try:
            yield
        finally:
            if any(connection.errors_occurred for connection in _opened()):
                self._errors += 1
            recycle()


async def close_broken_async() -> None:
    """Async handlers share one thread's connections, so those that work are left open for the others."""
    if is_used():
        await importlib.import_module("asgiref.sync").sync_to_async(_close_broken)()


def _opened() -> list[Any]:
    return [it for it in sys.modules["django.db"].connections.all() if it.connection is not None]


def _close_broken() -> None:
    for connection in _opened():
        if not connection.is_usable():
            connection.close()

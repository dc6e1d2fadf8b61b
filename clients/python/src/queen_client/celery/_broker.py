"""The clients and buffers that all kombu connections of one process share."""

import copy
import os
import threading
from collections.abc import Callable
from typing import TypeVar

from kombu.utils.json import JSONEncoder

from .._errors import QueenError
from .._options import ClientOptions
from .._sync import Client
from ._bindings import Bindings
from ._names import Names
from ._outbox import Outbox
from ._replies import CommandReplies, TaskResults
from ._reports import Reporter
from ._settings import Settings

T = TypeVar("T")

# Longer than an election. Celery's own retries come on top of it.
_DEADLINE = 20
_EPHEMERAL_DEADLINE = 5
_REPORT_DEADLINE = 2
# Each call can have another timeout.
_VIEWS_MAX = 16


class Broker:
    def __init__(self, settings: Settings) -> None:
        client = self._new_client
        self._tls = settings.tls()
        self._views: dict[tuple[bool, float], Broker] = {}
        self.settings = settings
        self.names = Names(settings.namespace)
        self.client = client(_DEADLINE)
        # A `Retry-After` pauses a whole client, so ephemeral queues never use the one for tasks.
        self.control = client(_DEADLINE)
        self.event_outbox = Outbox(client(_EPHEMERAL_DEADLINE))
        self.reply_outbox = Outbox(client(_EPHEMERAL_DEADLINE))
        self.replies = CommandReplies(self.control, self.names.replies)
        self.results = TaskResults(self.client, self.names.results)
        self.bindings = Bindings(self.client, settings.namespace)
        self._report_client = client(_REPORT_DEADLINE)
        self._reporters: dict[str, Reporter] = {}
        self.has_checked_ephemeral = False
        self.warnings: set[str] = set()

    def reporter(self, queue: str) -> Reporter:
        if queue not in self._reporters:
            self._reporters[queue] = Reporter(self._report_client, queue)
            self._reporters[queue].start()
        return self._reporters[queue]

    def call(self, timeout: float | None, function: Callable[["Broker"], T]) -> T:
        """Runs a call of the application on a view of this object, whose clients obey `timeout`.

        An exception from a signal handler, such as a soft time limit, can leave a client's buffers
        in any state, so that view is dropped. Handlers run in the main thread, which shares none.
        """
        deadline = timeout or _DEADLINE
        key = (threading.get_ident() == threading.main_thread().ident, deadline)
        view = self._views.get(key) or self._views.setdefault(key, self._new_view(deadline))
        try:
            return function(view)
        except QueenError:
            raise
        except BaseException as error:
            # A greenlet is interrupted only where it waits. Its client knows which nodes hang.
            if not type(error).__module__.startswith(("gevent", "greenlet", "eventlet")):
                self._views.pop(key, None)
            raise

    def _new_view(self, deadline: float) -> "Broker":
        if len(self._views) >= _VIEWS_MAX:
            self._views.clear()
        view = copy.copy(self)
        view.client, view.control = self._new_client(deadline), self._new_client(deadline)
        view.bindings = Bindings(view.client, self.names.kv)
        return view

    def _new_client(self, deadline: float) -> Client:
        options: ClientOptions = {"tls": self._tls, "deadline": deadline, "encoder": JSONEncoder().default}
        # An attempt would otherwise get a second.
        if deadline < 1:
            options["timeout"] = deadline
        return Client(self.settings.urls, self.settings.token, **options)


_brokers: dict[tuple[int, object, Settings], Broker] = {}


def shared(settings: Settings) -> Broker:
    """Threads and locks survive neither a fork nor gevent's patches, so each gets a new one."""
    key = (os.getpid(), threading.Lock, settings)
    return _brokers.get(key) or _brokers.setdefault(key, Broker(settings))

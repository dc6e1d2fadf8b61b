"""The clients and buffers that all kombu connections of one process share."""

import os
import threading

from kombu.utils.json import JSONEncoder

from .._sync import Client
from ._bindings import Bindings
from ._names import Names
from ._outbox import Outbox
from ._replies import CommandReplies, TaskResults
from ._settings import Settings

# Longer than an election. Celery's own retries come on top of it.
_DEADLINE = 20
_EPHEMERAL_DEADLINE = 5


class Broker:
    def __init__(self, settings: Settings) -> None:
        tls = settings.tls()

        def client(deadline: float) -> Client:
            return Client(settings.urls, settings.token, tls=tls, deadline=deadline, encoder=JSONEncoder().default)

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
        self.has_checked_ephemeral = False
        self.has_warned_of_priority = False


_brokers: dict[tuple[int, object, Settings], Broker] = {}


def shared(settings: Settings) -> Broker:
    """Threads and locks survive neither a fork nor gevent's patches, so each gets a new one."""
    key = (os.getpid(), threading.Lock, settings)
    return _brokers.get(key) or _brokers.setdefault(key, Broker(settings))

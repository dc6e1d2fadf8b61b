"""kombu's transport: one connection, and the loop that passes its messages to their consumers."""

from collections import deque
from time import monotonic
from typing import Any

from kombu.transport import virtual
from kombu.utils.url import as_url

from .._errors import Unavailable
from ._bindings import Binding
from ._broker import shared
from ._channel import Channel
from ._options import Timeouts, report_ignored
from ._settings import Settings
from ._waker import Waker

# After so many seconds of deliveries, the event loop gets a turn.
_TURN = 0.005
# Each thread or greenlet has a reply queue, and declares it again before it reads it.
_REPLY_QUEUES_MAX = 1024


class Transport(virtual.Transport):  # type: ignore[misc]
    Channel = Channel

    # kombu would discard the scheme if `broker_transport` is set.
    can_parse_url = True
    driver_type = "queen"
    driver_name = "queen-client"
    implements = virtual.Transport.implements.extend(
        asynchronous=True, exchange_type=frozenset(["direct", "topic", "fanout"])
    )
    # A refusal is in none of these, so Celery neither repeats nor hides it.
    connection_errors = (*virtual.Transport.connection_errors, Unavailable)
    recoverable_connection_errors = connection_errors
    default_connection_params: dict[str, object] = {}

    def __init__(self, client: Any, **options: Any) -> None:
        super().__init__(client, **options)
        self.settings = Settings.of(client)
        self.timeouts = Timeouts.of(client)
        self.waker = Waker()
        self.bindings: dict[str, list[Binding]] = {}
        self.temporary_queues: set[str] = set()
        self.reply_queues: deque[str] = deque(maxlen=_REPLY_QUEUES_MAX)

    def as_uri(self, uri: str | None, include_password: bool = False, mask: str = "**") -> str:
        client = self.client
        scheme, host = "queens" if client.ssl else "queen", client.hostname or "localhost"
        return str(as_url(scheme, host, client.port, None, client.password, "/", None, not include_password, mask))

    def establish_connection(self) -> Any:
        report_ignored(self.client)
        # Shows that a node serves, and accepts the token for the namespace.
        shared(self.settings).call(self.timeouts.connect, lambda it: it.client.kv.get(it.names.kv, "declared"))
        return super().establish_connection()

    def close_connection(self, connection: Any) -> None:
        super().close_connection(connection)
        self.waker.detach()

    def register_with_event_loop(self, connection: Any, loop: Any) -> None:
        self.waker.attach(loop, self._on_wake)

    def unregister_from_event_loop(self, connection: Any, loop: Any) -> None:
        self.waker.detach()

    def drain_events(self, connection: Any, timeout: float | None = None) -> None:
        began = monotonic()
        while not self._deliver_round():
            remaining = None if timeout is None else began + timeout - monotonic()
            if remaining is not None and remaining <= 0:
                raise TimeoutError("timed out")
            self.waker.wait(remaining)

    def _on_wake(self) -> None:
        end = monotonic() + _TURN
        while self._deliver_round():
            if monotonic() >= end:
                self.waker.wake()
                return

    def _deliver_round(self) -> bool:
        """One message of each channel. The tasks' channel is the oldest, and follows commands."""
        return sum(channel.deliver_one() for channel in self.channels[::-1]) > 0

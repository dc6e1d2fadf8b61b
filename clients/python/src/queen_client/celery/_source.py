"""What a channel consumes from, and the pop that the ephemeral sources share."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Protocol

from .._encoding import Query, route
from .._runtime import log
from .._sync import Client
from ._envelope import Envelope, unpack

# Tells the consuming thread that a source may have a message. Any thread may call it.
Wake = Callable[[], None]

# A long poll must fit in one attempt, whose time is the deadline divided by the number of nodes.
LONG_POLL: Query = {"wait": True, "timeout": 2500}
# The shortest time between two empty polls. A node that is stopping responds at once.
POLL_INTERVAL = 0.1


@dataclass(eq=False)
class Received:
    """A message for which the broker expects no ack."""

    envelope: Envelope
    put_back: Callable[[Envelope], None] | None = None

    def ack(self) -> None:
        pass

    def reject(self, requeue: bool) -> None:
        if requeue and self.put_back:
            self.put_back(self.envelope)


class Source(Protocol):
    def take(self) -> Received | None:
        """Never waits. Raises the error that has ended the source."""

    def stop(self) -> None:
        """Never waits, because Celery cancels consumers in a signal handler."""


def pop_ephemeral(client: Client, query: Query) -> list[Any]:
    """Returns the packed envelopes."""
    response = client.request("GET", route("ephemeral", "pop"), query={"autoAck": True, "batch": 10_000, **query})
    payloads = (message["payload"] for message in response["messages"])
    return [item for payload in payloads for item in (payload if isinstance(payload, list) else [payload])]


def unpack_all(queue: str, payloads: Iterable[object]) -> list[Envelope]:
    envelopes = []
    for payload in payloads:
        try:
            envelopes.append(unpack(payload))
        except ValueError as error:
            log.warning("skipped a message of the queue %r: %s", queue, error)
    return envelopes

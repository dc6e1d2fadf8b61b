"""What a client knows about each of its URLs."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from ._contact import Contact
from ._http import Endpoint
from ._runtime import Connection
from ._version import VersionCheck

_WRITABLE = ("primary", "promoted")


@dataclass(slots=True)
class Status:
    """What a node reports in /health."""

    is_leader: bool
    knows_leader: bool
    term: int
    # Tells a cluster from its standby.
    link_role: str


# The nodes that have responded to a probe so far. None stands for one that does not serve.
Readings = Mapping["Node", Status | None]


@dataclass(slots=True)
class Channel:
    """A connection, and the file descriptor of its TCP socket."""

    connection: Connection
    descriptor: int | None


@dataclass(slots=True, eq=False)
class Node:
    endpoint: Endpoint
    idle: list[Channel] = field(default_factory=list)
    not_before: float = 0.0
    report_at: float = 0.0
    last_status: Status | None = None
    # According to its latest status, push, pop, ack or commit.
    is_leader: bool = False
    contact: Contact = field(default_factory=Contact)
    passed_check: VersionCheck = VersionCheck.NONE

    def take_idle(self) -> Channel | None:
        while self.idle:
            channel = self.idle.pop()
            if channel.connection.is_reusable():
                return channel
            channel.connection.close()
        return None

    def successor(self, readings: Readings) -> "Node | None":
        """If this node was a leader, returns a leader with a higher term (rule R10)."""
        term = self.last_status.term if self.last_status else 0
        newer = {node: it.term for node, it in self._peers(readings).items() if it.is_leader and it.term > term}
        if not (self.is_leader and newer):
            return None
        self.contact.end_doubt()
        return max(newer, key=newer.__getitem__)

    def substitute(self, readings: Readings, began: float) -> "Node | None":
        """Ends the probe that `began`. If this node has failed it, returns the node to use (rules R10 and R11)."""
        is_silent = self.contact.count_miss(began)
        if self.is_leader:
            has_failed = is_silent and self.contact.is_unreachable()
        else:
            has_failed = is_silent or (self in readings and readings[self] is None)
        usable = {node: it for node, it in self._peers(readings).items() if it.knows_leader}
        if not (has_failed and usable):
            return None
        if is_silent:
            self.contact.leave()
        return max(usable, key=lambda node: (not node.contact.is_avoided(), usable[node].is_leader, usable[node].term))

    def _peers(self, readings: Readings) -> dict["Node", Status]:
        """The other healthy nodes with the same link role."""
        roles = (self.last_status.link_role,) if self.last_status else _WRITABLE
        return {node: it for node, it in readings.items() if it and node is not self and it.link_role in roles}

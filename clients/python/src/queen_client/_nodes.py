"""What a client knows about each of its URLs."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from ._http import Endpoint
from ._runtime import Connection

_WRITABLE = ("primary", "promoted")


@dataclass(slots=True)
class Status:
    """What a node reports in /health."""

    is_leader: bool
    term: int
    # Tells a cluster from its standby.
    link_role: str


@dataclass(slots=True, eq=False)
class Node:
    endpoint: Endpoint
    idle: list[Connection] = field(default_factory=list)
    not_before: float = 0.0
    report_at: float = 0.0
    last_status: Status | None = None
    # According to its latest status, push, pop, ack or commit.
    is_leader: bool = False

    def take_idle(self) -> Connection | None:
        while self.idle:
            connection = self.idle.pop()
            if connection.is_reusable():
                return connection
            connection.close()
        return None

    def replacement(self, healthy: Mapping["Node", Status]) -> "Node | None":
        """The node for which a client leaves this one after a probe (rule R10)."""
        own = self.last_status
        term, roles = (own.term, [own.link_role]) if own else (0, list(_WRITABLE))
        others = [node for node, it in healthy.items() if node is not self and it.link_role in roles]
        if self.is_leader:
            others = [node for node in others if healthy[node].is_leader and healthy[node].term > term]
        elif self in healthy:
            return None
        return max(others, key=lambda node: (healthy[node].is_leader, healthy[node].term), default=None)

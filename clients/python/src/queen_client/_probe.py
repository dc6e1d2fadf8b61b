"""Reads the health of all nodes while an attempt is overdue, to leave a silent node early (rules R10 and R11)."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from time import monotonic

from ._contact import transferred
from ._errors import Unavailable
from ._nodes import Node, Status
from ._runtime import Attempt, Runtime, warn

_OVERDUE_AFTER = 1.0
_INTERVAL = 1.0
# How long a probe waits for a leader that has a successor.
_SUCCESSION_WAIT = 0.5


@dataclass(slots=True)
class _Watched:
    node: Node
    overdue_at: float
    # Of its TCP socket, once it has one.
    descriptor: int | None = None


@dataclass(slots=True)
class _Round:
    """One probe."""

    began: float = 0.0
    suspects: set[Node] = field(default_factory=set)
    # The bytes that each overdue attempt had transferred at the start.
    transfers: dict[Attempt, int | None] = field(default_factory=dict)
    readings: dict[Node, Status | None] = field(default_factory=dict)


class Probe:
    """All attempts share one timer, which runs only while there are any."""

    def __init__(
        self,
        runtime: Runtime,
        nodes: Sequence[Node],
        read: Callable[[Node], Awaitable[Status | None]],
        move: Callable[[Node, Node], None],
    ) -> None:
        self._runtime = runtime
        self._nodes = nodes
        self._read_status = read
        self._move = move
        self._attempts: dict[Attempt, _Watched] = {}
        self._doubted: set[Node] = set()
        self._round = _Round()
        self._reads = runtime.tasks(self._read_ended)
        self._cancel_timer: Callable[[], object] | None = None
        self._not_before = 0.0
        self._is_on = len(nodes) > 1

    def watch(self, attempt: Attempt, node: Node, poll_length: float) -> None:
        if self._is_on:
            self._attempts[attempt] = _Watched(node, monotonic() + _OVERDUE_AFTER + poll_length)
            self._set_timer(_OVERDUE_AFTER)

    def note_socket(self, attempt: Attempt, descriptor: int | None) -> None:
        if watched := self._attempts.get(attempt):
            watched.descriptor = descriptor

    def forget(self, attempt: Attempt) -> None:
        self._attempts.pop(attempt, None)

    def doubt(self, node: Node) -> None:
        """Probes as soon as the interval allows."""
        self._doubted.add(node)
        self._check()

    def close(self) -> None:
        self._is_on = False
        self._reads.close()
        if self._cancel_timer:
            self._cancel_timer()

    def _set_timer(self, delay: float) -> None:
        if self._cancel_timer is None:
            # An interpreter that is shutting down starts no thread. Attempts still have their timeouts.
            with suppress(RuntimeError):
                self._cancel_timer = self._runtime.timer(delay, self._ring)

    def _ring(self) -> None:
        self._cancel_timer = None
        self._check()

    def _check(self) -> None:
        if not self._is_on or self._reads.running:
            return
        now = monotonic()
        due = [(it.node, it.overdue_at) for it in self._attempts.values()]
        # A node in doubt needs no further call, because calls may be short and rare.
        due += [(node, now) for node in self._nodes if node in self._doubted or node.contact.is_in_doubt()]
        if not due:
            return
        if (start := max(min(at for _, at in due), self._not_before)) > now:
            # An attempt that begins meanwhile cannot be overdue any sooner.
            self._set_timer(min(start - now, _OVERDUE_AFTER))
            return
        overdue = {attempt: it for attempt, it in self._attempts.items() if it.overdue_at <= now}
        transfers = {attempt: transferred(it.descriptor) for attempt, it in overdue.items()}
        current = self._round = _Round(now, {node for node, at in due if at <= now}, transfers)
        self._doubted, self._not_before = set(), now + _INTERVAL
        # The suspects come first, so that none counts as silent only because no thread could start.
        with suppress(RuntimeError):
            for node in sorted(self._nodes, key=lambda node: node not in current.suspects):
                self._reads.spawn(self._read(node))
            self._runtime.timer(_SUCCESSION_WAIT, lambda: self._judge(current, is_final=False))

    async def _read(self, node: Node) -> None:
        # A node that does not respond has no reading.
        with suppress(Unavailable):
            self._round.readings[node] = await self._read_status(node)

    def _read_ended(self, error: BaseException | None) -> None:
        if error:
            for node in self._round.suspects:
                node.contact.end_doubt()
            self._round.suspects.clear()
            if isinstance(error, Exception):
                warn(self._runtime, "cannot probe the nodes", error=error)
        if self._reads.running or not self._is_on:
            return
        for attempt, before in self._round.transfers.items():
            watched = self._attempts.get(attempt)
            if watched and before is not None and (transferred(watched.descriptor) or 0) > before:
                watched.node.contact.hear()
        self._judge(self._round, is_final=True)
        self._round = _Round()
        self._check()

    def _judge(self, judged: _Round, *, is_final: bool) -> None:
        if judged is not self._round or not self._is_on:
            return
        # In the order of the URLs, not of the responses.
        readings = {node: judged.readings[node] for node in self._nodes if node in judged.readings}
        for node in list(judged.suspects):
            better = node.successor(readings) or (node.substitute(readings, judged.began) if is_final else None)
            if better:
                judged.suspects.remove(node)
                self._move(node, better)
                for attempt in [attempt for attempt, it in self._attempts.items() if it.node is node]:
                    self.forget(attempt)
                    attempt.abort()

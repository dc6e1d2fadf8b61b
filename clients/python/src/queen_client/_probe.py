"""Reads the health of all nodes while an attempt is overdue, so that a silent node is left early (rule R10)."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from time import monotonic

from ._nodes import Node, Status
from ._runtime import Attempt, Runtime, warn

_OVERDUE_AFTER = 1.0
_INTERVAL = 1.0


class Probe:
    """All attempts share one timer, which runs only while there are any."""

    def __init__(
        self,
        runtime: Runtime,
        nodes: Sequence[Node],
        read: Callable[[Node, bool], Awaitable[Status | None]],
        move: Callable[[Node, Node], None],
    ) -> None:
        self._runtime = runtime
        self._nodes = nodes
        self._read_status = read
        self._move = move
        # The node of each running attempt, and when that is overdue.
        self._attempts: dict[Attempt, tuple[Node, float]] = {}
        self._doubted: set[Node] = set()
        self._probed: set[Node] = set()
        self._healthy: dict[Node, Status] = {}
        self._reads = runtime.tasks(self._read_ended)
        self._cancel_timer: Callable[[], object] | None = None
        self._not_before = 0.0
        self._is_on = len(nodes) > 1

    def watch(self, attempt: Attempt, node: Node, poll_length: float) -> None:
        if self._is_on:
            self._attempts[attempt] = node, monotonic() + _OVERDUE_AFTER + poll_length
            self._set_timer(_OVERDUE_AFTER)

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
        due = [*self._attempts.values(), *((node, now) for node in self._doubted)]
        if not due:
            return
        if (start := max(min(at for _, at in due), self._not_before)) > now:
            # An attempt that begins meanwhile cannot be overdue any sooner.
            self._set_timer(min(start - now, _OVERDUE_AFTER))
            return
        self._probed = {node for node, at in due if at <= now}
        self._doubted, self._healthy, self._not_before = set(), {}, now + _INTERVAL
        # The doubted nodes come first, so that none counts as silent only because no thread could start.
        with suppress(RuntimeError):
            for node in sorted(self._nodes, key=lambda node: node not in self._probed):
                self._reads.spawn(self._read(node))

    async def _read(self, node: Node) -> None:
        if status := await self._read_status(node, node in self._probed):
            self._healthy[node] = status

    def _read_ended(self, error: BaseException | None) -> None:
        if error:
            self._probed.clear()
            if isinstance(error, Exception):
                warn(self._runtime, "cannot probe the nodes", error=error)
        if self._reads.running or not self._is_on:
            return
        for node in self._probed:
            if replacement := node.replacement(self._healthy):
                self._move(node, replacement)
                for attempt in [it for it, (place, _) in self._attempts.items() if place is node]:
                    self.forget(attempt)
                    attempt.abort()
        self._check()

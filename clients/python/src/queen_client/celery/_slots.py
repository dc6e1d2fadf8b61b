"""Shares a channel's prefetch count between its task queues."""

from collections.abc import Iterator
from contextlib import contextmanager
from time import monotonic
from typing import TYPE_CHECKING

from .._pops import PARTITIONS_MAX
from ._suspects import Suspects

if TYPE_CHECKING:
    from ._feed import Feed

# Replaces a prefetch count of 0, which means no limit.
_UNLIMITED = 1024
# How long a solo task runs before its worker leaves the next ones to others.
_BLOCKED_AFTER = 0.5


class Slots:
    def __init__(self) -> None:
        self.feeds: list[Feed] = []
        self._limit = _UNLIMITED
        self.suspects = Suspects()
        self._blocked_at: float | None = None

    @contextmanager
    def blocking(self) -> Iterator[None]:
        """Surrounds a task that runs in Celery's loop."""
        self._blocked_at = monotonic() + _BLOCKED_AFTER
        try:
            yield
        finally:
            self._blocked_at = None
            self.offer()

    def is_blocked(self) -> bool:
        blocked_at = self._blocked_at
        return blocked_at is not None and monotonic() >= blocked_at

    def resize(self, prefetch_count: int) -> None:
        self._limit = prefetch_count or _UNLIMITED
        self.offer()

    def free(self) -> int:
        """Negative if the polls of several queues have taken the same slots."""
        return self._limit - sum(len(feed.deliveries) for feed in self.feeds)

    def for_poll(self) -> int:
        free = 0 if self.is_blocked() else self.free()
        return min(max(free // len(self.feeds), 1), PARTITIONS_MAX) if free > 0 else 0

    def may_deliver(self) -> bool:
        return sum(feed.in_celery for feed in self.feeds) < self._limit

    def may_refill(self, feed: "Feed") -> bool:
        """Whether an ack may pop for the slots that it frees, or another queue has its turn."""
        if self.is_blocked():
            return False
        held = len(feed.deliveries)
        return self.free() >= 0 and not any(it.awaits_slot() and len(it.deliveries) < held for it in self.feeds)

    def offer(self) -> None:
        if self.free() > 0:
            for feed in self.feeds:
                feed.offer_slots()

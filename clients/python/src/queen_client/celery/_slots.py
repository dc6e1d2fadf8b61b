"""Shares a channel's prefetch count between its task queues."""

from typing import TYPE_CHECKING

from .._pops import PARTITIONS_MAX

if TYPE_CHECKING:
    from ._feed import Feed

# Replaces a prefetch count of 0, which means no limit.
_UNLIMITED = 1024


class Slots:
    def __init__(self) -> None:
        self.feeds: list[Feed] = []
        self._limit = _UNLIMITED

    def resize(self, prefetch_count: int) -> None:
        self._limit = prefetch_count or _UNLIMITED
        self.offer()

    def free(self) -> int:
        """Negative if the polls of several queues have taken the same slots."""
        return self._limit - sum(len(feed.deliveries) for feed in self.feeds)

    def for_poll(self) -> int:
        free = self.free()
        return min(max(free // len(self.feeds), 1), PARTITIONS_MAX) if free > 0 else 0

    def may_deliver(self) -> bool:
        return sum(feed.in_celery for feed in self.feeds) < self._limit

    def may_refill(self, feed: "Feed") -> bool:
        """Whether an ack may pop for the slots that it frees, or another queue has its turn."""
        held = len(feed.deliveries)
        return self.free() >= 0 and not any(it.awaits_slot() and len(it.deliveries) < held for it in self.feeds)

    def offer(self) -> None:
        if self.free() > 0:
            for feed in self.feeds:
                feed.offer_slots()

"""Lets a worker hold one task at a time that may have ended an earlier worker."""

from time import monotonic

from .._job import WaitForRoom
from ._delivery import Delivery, Stage

# The suspects of one crash arrive together. The first waits until the others are given back.
_START_AFTER = 0.25
_START_BY = 2.0
_DELAY_MIN = 1.0
_DELAY_MAX = 30.0


class Suspects:
    def __init__(self) -> None:
        self._current: Delivery | None = None
        self._leaving: set[Delivery] = set()

    def admit(self, delivery: Delivery) -> WaitForRoom | None:
        """Returns the outcome of one that must wait. Held here, it would share the next crash."""
        if self._current is None or self._current.stage is Stage.SETTLING:
            self._current = delivery
            return None
        self._leaving.add(delivery)
        delay = min(max(monotonic() - self._current.arrived_at, _DELAY_MIN), _DELAY_MAX)
        return WaitForRoom(delay, "Celery worker is running another task that may have caused a crash")

    def forget(self, delivery: Delivery) -> None:
        self._leaving.discard(delivery)

    def delays(self, delivery: Delivery) -> bool:
        wait = _START_BY if self._leaving else _START_AFTER
        return delivery is self._current and monotonic() < delivery.arrived_at + wait

"""Admits no more tasks to a prefork pool than it has slots, whichever queues they come from.

Celery's semaphore does not do that. billiard also releases it for each child that exits, and
`worker_pool_putlocks` turns it off. A crash would lose every acked task that waits inside the pool.
"""

from collections import deque
from collections.abc import Callable
from time import sleep
from typing import Any

from billiard.pool import RUN
from celery.exceptions import TaskRevokedError

# Takes a task that has a slot as far as it can go now. Returns False once the task has ended.
Step = Callable[[], bool]


class Gate:
    def __init__(self, consumer: Any) -> None:
        # Celery's wrapper drops billiard's pool in a signal handler.
        self._pool = consumer.pool._pool
        self._semaphore = consumer.controller.semaphore
        self._has_loop = bool(consumer.hub)
        self._waiting: deque[Step] = deque()
        self._admitted: list[Step] = []
        if self._has_loop:
            # Looking at each turn of the loop misses no end of a task, and no change of the size.
            consumer.hub.on_tick.add(self._on_tick)
            consumer.hub.on_tick.discard(self._pool.on_poll_start)

    def add(self, step: Step) -> None:
        """With an event loop it only queues, so a skipped task never recurses into the next one."""
        self._waiting.append(step)
        pause = 0.0
        while not self._has_loop and self._is_wanted():
            sleep(pause)
            pause = min(2 * pause + 0.0005, 0.05)
            self._advance()

    def _on_tick(self) -> None:
        """The hub's callbacks have no order, and the pool must look for work after the gate."""
        self._advance()
        self._pool.on_poll_start()

    def _advance(self) -> None:
        self._admitted = [step for step in self._admitted if self._holds_slot(step)]
        while self._is_wanted() and len(self._admitted) < self._pool._processes:
            if self._holds_slot(step := self._waiting.popleft()):
                self._admitted.append(step)

    def _is_wanted(self) -> bool:
        return bool(self._waiting) and self._pool._state == RUN

    def _holds_slot(self, step: Step) -> bool:
        try:
            return step()
        except TaskRevokedError:
            if self._semaphore:
                self._semaphore.release()
            return False

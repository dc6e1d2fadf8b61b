"""Holds the calls that wait to be repeated after a transient status, outside any request (rule R14).

Such a status can concern one queue, so other calls pass them. They share their repetitions, so that an outage does not
cause a request for each.
"""

import math
import random
from collections.abc import Iterator
from time import monotonic
from typing import Generic, TypeVar

from ._transport import PAUSE_MAX, PAUSE_MIN

T = TypeVar("T")


class Repeats(Generic[T]):
    def __init__(self, longest: float = PAUSE_MAX) -> None:
        self._longest = longest
        self._due_at: dict[T, float] = {}

    def __len__(self) -> int:
        return len(self._due_at)

    def __contains__(self, item: T) -> bool:
        return item in self._due_at

    def __iter__(self) -> Iterator[T]:
        """In the order in which they are due. The caller may remove them meanwhile."""
        return iter(sorted(self._due_at, key=self._due_at.__getitem__))

    def add(self, item: T, failing_since: float, latest: float = math.inf) -> None:
        """It waits about as long as it has failed, so its pauses double however often it joins others' requests."""
        now = monotonic()
        pause = min(now - failing_since + 2 * PAUSE_MIN, self._longest)
        self._due_at[item] = min(now + random.uniform(pause / 2, pause), latest, self._due_at.get(item, math.inf))

    def remove(self, item: T) -> None:
        del self._due_at[item]

    def wait_of(self, item: T) -> float:
        return self._due_at[item] - monotonic()

    def shortest_wait(self) -> float:
        return min(self._due_at.values(), default=math.inf) - monotonic()

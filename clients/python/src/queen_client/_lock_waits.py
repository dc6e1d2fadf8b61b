"""Counts how often this process has seen a job give way for a lock (rule L3)."""

import random
from collections import OrderedDict

# The oldest counts are dropped beyond this number.
_COUNTS_MAX = 10_000
# The preset's `maxDeliveries`. Each further attempt may have given way in another process.
_ATTEMPTS_EXCUSED = 20
_DOUBLINGS_MAX = 20

# By the ID of the message and the name of the lock.
_counts: OrderedDict[tuple[str, str], int] = OrderedDict()


def take(message_id: str, name: str, attempt: int) -> int:
    """Removes the count, so that a wait that ends in any other way starts anew."""
    return max(_counts.pop((message_id, name), 0), min(attempt - _ATTEMPTS_EXCUSED, _DOUBLINGS_MAX))


def patience(ttl: int, count: int) -> float:
    """How long a guarded job waits before it gives way."""
    return random.uniform(ttl / 2, ttl) * 2.0**count


def give_way(message_id: str, name: str, count: int) -> None:
    _counts[message_id, name] = count + 1
    if len(_counts) > _COUNTS_MAX:
        _counts.popitem(last=False)

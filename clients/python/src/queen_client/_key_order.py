"""Keeps the calls for each KV key and each timer in order, and chooses those that may share a request (rule T1).

A call follows the previous call for each of its keys. It is sent after those have ended, or behind them in their
request. The broker keeps that order only among transactions without pushes, so one with pushes shares no key with
another in a request.
"""

import itertools
from collections import OrderedDict
from collections.abc import Iterable
from operator import attrgetter
from typing import Generic, Self, TypeVar

# "kv", a namespace and a key; "timers", a queue and a key; or "jobs", a queue and what a unique or debounced job
# shares with those that it replaces.
Name = tuple[str, str, str]

REQUEST_BYTES = (1 << 20) - len('{"transactions":[]}')
_numbers = itertools.count()


class Place:
    """A call's place among the others."""

    body = b""
    has_pushes = False
    # The calls that it follows, plus one until it is encoded.
    waits_for = 1
    is_taken = False
    has_ended = False

    def __init__(self) -> None:
        self.number = next(_numbers)
        self.names: list[Name] = []
        self.followers: list[Self] = []


T = TypeVar("T", bound=Place)


class KeyOrder(Generic[T]):
    def __init__(self) -> None:
        self.ready: OrderedDict[T, None] = OrderedDict()
        self._latest: dict[Name, T] = {}

    def rebuild(self, calls: Iterable[T]) -> None:
        """Forgets all other calls."""
        self.ready.clear()
        self._latest.clear()
        for call in sorted(calls, key=attrgetter("number")):
            names, call.names, call.followers, call.waits_for = call.names, [], [], 1
            self.join(call, names)
            if call.body:
                self.admit(call)

    def join(self, call: T, names: Iterable[Name]) -> None:
        """A call follows only earlier calls, so it may name a key twice."""
        for name in names:
            if latest := self._latest.get(name):
                if latest.number >= call.number:
                    continue
                latest.followers.append(call)
                call.waits_for += 1
            call.names.append(name)
            self._latest[name] = call

    def admit(self, call: T) -> None:
        """The call is encoded, or never will be."""
        call.waits_for -= 1
        if not call.waits_for:
            self._advance(call)

    def end(self, call: T) -> None:
        """Its followers still wait for the calls that it follows."""
        if not call.has_ended:
            call.has_ended, call.body = True, b""
            self.ready.pop(call, None)
            if not call.waits_for:
                self._advance(call)

    def take(self, count_max: int) -> list[T]:
        """The calls of the next request, in order."""
        batch: list[T] = []
        stack: list[T] = []
        # For each follower, how many of the calls that it follows are in the batch.
        met: dict[T, int] = {}
        size = 0
        while (stack or self.ready) and len(batch) < count_max:
            call = stack.pop() if stack else next(iter(self.ready))
            if not call.has_ended:
                size += len(call.body) + 1
                if batch and size > REQUEST_BYTES:
                    break
                call.is_taken = True
                batch.append(call)
            self.ready.pop(call, None)
            for follower in () if call.has_pushes else call.followers:
                met[follower] = met.get(follower, 0) + 1
                if met[follower] == follower.waits_for and not follower.has_pushes:
                    stack.append(follower)
        return sorted(batch, key=attrgetter("number")) if len(batch) > 1 else batch

    def _advance(self, first: T) -> None:
        """For a call that waits for nothing more."""
        stack = [first]
        while stack:
            if not (call := stack.pop()).has_ended:
                if not call.is_taken:
                    self.ready[call] = None
                continue
            for name in call.names:
                if self._latest.get(name) is call:
                    del self._latest[name]
            for follower in call.followers:
                follower.waits_for -= 1
                if not follower.waits_for:
                    stack.append(follower)

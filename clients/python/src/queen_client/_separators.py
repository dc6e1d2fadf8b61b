"""Prepares a queue for its first job, and remembers the separator that ends a key in its partitions' names."""

import math
from collections import defaultdict
from time import monotonic

from ._decoding import decode
from ._encoding import encode, route
from ._kinds import Draft
from ._runtime import Signal
from ._transaction import Transaction
from ._transport import Request, Transport

_CACHE_SECONDS = 60


class _Queue:
    separator: str | None = None
    answered_at = -math.inf
    # The calls that have not returned, and those of them that wait while one asks the broker.
    callers = 0
    waiters: list[Signal] | None = None

    def suits(self, draft: Draft) -> bool:
        """A key is not refused from the cache, because the separator may just have been set."""
        return monotonic() < self.answered_at + _CACHE_SECONDS and not (draft.key and self.separator is None)


class Separators:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._queues: defaultdict[str, _Queue] = defaultdict(_Queue)

    async def partition(self, draft: Draft) -> str:
        """Concurrent calls share a request, and return in their order."""
        queue, began = self._queues[draft.queue], monotonic()
        queue.callers += 1
        try:
            if queue.callers > 1 and queue.waiters is None:
                # Earlier callers have been woken, and must continue first.
                await self._transport.runtime.sleep(0)
            while queue.waiters is not None or not (queue.suits(draft) or queue.answered_at >= began):
                if queue.waiters is None:
                    await self._ask(queue, draft, began + self._transport.deadline)
                else:
                    queue.waiters.append(answered := self._transport.runtime.signal())
                    await answered.wait()
        finally:
            queue.callers -= 1
        return draft.partition(queue.separator)

    def is_placed(self, writes: Transaction) -> bool:
        """Whether `place` would change nothing, and send no request."""
        jobs = ((it, self._queues[it.queue]) for it, _ in writes._drafts)
        return all(on.suits(it) and (not it.key or (on.separator == "/" and "/" not in it.key)) for it, on in jobs)

    async def place(self, writes: Transaction) -> None:
        """Prepares the queues of a transaction's jobs, which were encoded for the usual separator."""
        moved: dict[bytes, bytes] = {}
        for draft, write in writes._drafts:
            if (partition := await self.partition(draft)) != draft.usual_partition:
                # A timer's key begins with its partition, and both precede the payload.
                old, new = (b":" + encode(it)[:-1] for it in (draft.usual_partition, partition))
                for field in (b'"timerKey"', b'"partition"') if draft.later else (b'"partition"',):
                    moved[write] = moved.get(write, write).replace(field + old, field + new, 1)
                if draft.later:
                    writes._names.append(("timers", draft.queue, decode(moved[write].decode())["timerKey"]))
        for items in (writes._operations, writes._timers) if moved else ():
            items[:] = [moved.get(it, it) for it in items]

    async def _ask(self, queue: _Queue, draft: Draft, deadline: float) -> None:
        body = encode({"queue": draft.queue, "partition": draft.usual_partition})
        request = Request("POST", route("jobs", "prepare"), body, lambda body: body["separator"])
        waiters = queue.waiters = []
        try:
            queue.separator, queue.answered_at = (await self._transport.send(request, deadline)).value, monotonic()
        finally:
            queue.waiters = None
            for waiter in waiters:
                waiter.set()

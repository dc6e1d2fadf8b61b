"""Acks a task without `acks_late` before it starts, so that it starts at most once.

A plain ack would not do: when its repetition is refused, the first attempt may have succeeded, or
another worker may have the task. So the ack commits with a *receipt*: a key that each sender
overwrites. Repetitions have an idempotency key instead, which also works where the broker refuses
writes, but takes its memory for an hour.
"""

import math
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any, Protocol

from .. import _transaction
from .._encoding import encode, present, route
from .._errors import Full, QueenError, Unavailable
from .._lost_pops import LostPops
from .._message import new_id
from .._pops import PARTITIONS_MAX, POP_HEADERS, Popped, Pops
from .._runtime import Tasks, log, warn
from .._transport import Backoff, Progress, Request, Response, Transport
from ._delivery import Delivery, Execution
from ._lookups import Lookup
from ._names import GROUP

_PATH = route("transaction")
_REQUESTS_MAX = 2
# How long the broker keeps the outcome of an idempotency key.
_KEY_LIFETIME = 3600
_RECEIPT_LIFETIME = 86_400
# How long no receipt is tried after one has failed.
_RECEIPT_PAUSE = 30

# The transaction's results or the reason for its rollback, and what its request has popped.
_Result = tuple[object, Popped | None]


class Owner(Protocol):
    def is_stopping(self) -> bool: ...

    def may_pop(self) -> bool: ...

    def acked_early(self, delivery: Delivery, is_confirmed: bool) -> None: ...

    def receive(self, popped: Popped | None, requested: float) -> None: ...

    def fail(self, error: BaseException) -> None: ...


class EarlyAcks:
    def __init__(self, transport: Transport, kv: str, pops: Pops, lost: LostPops, tasks: Tasks, owner: Owner) -> None:
        # The tasks that the broker may have completed, and that are not known to have started.
        self.unstarted: dict[Delivery, Execution] = {}
        self._transport = transport
        self._pops = pops
        self._lost = lost
        self._tasks = tasks
        self._owner = owner
        self._waiting: list[Delivery] = []
        self._confirmed: set[Delivery] = set()
        self._namespace = kv
        # One for each further request that may be in flight.
        self._free_receipts = [f"receipt/{new_id()}" for _ in range(_REQUESTS_MAX)]
        self._receipts_from = 0.0
        self._has_warned = False

    def add(self, delivery: Delivery, execution: Execution) -> None:
        delivery.claim.is_acking = True
        self.unstarted[delivery] = execution
        self._waiting.append(delivery)
        if len(self._waiting) == 1 and self._free_receipts:
            self._tasks.queue(self._send_waiting(self._free_receipts.pop()))

    def sweep(self) -> None:
        for delivery in list(self._confirmed):
            execution = self.unstarted[delivery]
            if execution.has_started:
                self._confirmed.remove(delivery)
                del self.unstarted[delivery]
            elif self._owner.is_stopping() or (execution.is_pool_closed() and not execution.may_still_start()):
                self._confirmed.remove(delivery)
                if execution.take_back():
                    self._tasks.spawn(self._republish(delivery))
                else:
                    del self.unstarted[delivery]

    async def _send_waiting(self, receipt: str) -> None:
        try:
            while self._waiting:
                batch, self._waiting = self._waiting[:PARTITIONS_MAX], self._waiting[PARTITIONS_MAX:]
                await self._confirm(batch, new_id(), receipt if monotonic() >= self._receipts_from else None)
        finally:
            self._free_receipts.append(receipt)

    async def _confirm(self, batch: list[Delivery], key: str | None, receipt: str | None = None) -> None:
        def is_wanted() -> bool:
            return progress.is_uncertain or not (self._owner.is_stopping() or all(it.is_lost() for it in batch))

        progress, began = Progress(is_wanted), monotonic()
        try:
            response = await self._send(self._request(batch, key, receipt, progress), progress)
        except QueenError as error:
            if receipt and not (isinstance(error, Unavailable) or error.may_have_taken_effect):
                self._pause_receipts()
                await self._confirm(batch, key)
            else:
                self._give_up(batch, error, is_certain=not error.may_have_taken_effect)
            return
        result, popped = response.value
        if receipt and (response.is_repetition or isinstance(result, QueenError)):
            self._pause_receipts()
        if not isinstance(result, QueenError):
            self._start(batch)
            self._owner.receive(popped, response.sent_at)
            return
        try:
            if receipt and await self._read(receipt) == key:
                self._start(batch)
                return
        except QueenError as error:
            self._give_up(batch, error, is_certain=False)
            return
        is_certain = not response.is_repetition or (key is not None and monotonic() < began + _KEY_LIFETIME)
        if receipt and not response.is_repetition:
            # The receipt itself may have caused the rollback.
            await self._confirm(batch, key)
        elif result.code == "too_large" and key and is_certain:
            # The broker has no room for more keys. The ack still commits at most once.
            if not self._has_warned:
                self._has_warned = True
                warn(self._transport.runtime, "a lost response can now lose a task without acks_late: %s", result)
            await self._confirm(batch, None)
        elif len(batch) > 1 and is_certain:
            for delivery in batch:
                await self._confirm([delivery], new_id())
        else:
            self._refuse(batch, result, is_certain=is_certain)

    def _pause_receipts(self) -> None:
        self._receipts_from = monotonic() + _RECEIPT_PAUSE

    async def _read(self, receipt: str) -> object:
        entry = (await Lookup(self._transport, self._namespace, lambda: True).read([receipt])).get(receipt)
        return entry.value if entry else None

    def _start(self, batch: list[Delivery]) -> None:
        self._confirmed.update(batch)
        for delivery in batch:
            self.unstarted[delivery].decide(may_start=True)
            self._owner.acked_early(delivery, True)

    def _give_up(self, batch: list[Delivery], error: QueenError, *, is_certain: bool) -> None:
        if not isinstance(error, Unavailable):
            self._owner.fail(error)
        self._refuse(batch, error, is_certain=is_certain)

    def _request(
        self, batch: list[Delivery], key: str | None, receipt: str | None, progress: Progress
    ) -> Request[_Result]:
        def parse(body: Any) -> _Result:
            if body.get("nextError") is not None:
                self._lost.release(progress.pop_key)
            return _transaction.parse(body["result"]), self._pops.parse(body.get("next"))

        common = {"type": "ack", "consumerGroup": GROUP, "status": "completed"}
        acks = [{**common, **it.address["ack"], "leaseId": it.claim.lease.id} for it in batch]
        body = encode(present(operations=acks, idempotencyKey=key))
        plain = Request("POST", _PATH, body, _parse_alone)
        if receipt:
            put = {"op": "put", "ns": self._namespace, "key": receipt, "value": key, "ttlSeconds": _RECEIPT_LIFETIME}
            body = encode({"operations": acks, "kv": [put]})
        if not self._owner.may_pop():
            return Request("POST", _PATH, body, _parse_alone, then=plain)
        # Only the first attempt pops, because each repetition could lease more.
        path = self._pops.path("transaction", len(batch))
        return Request("POST", path, body, parse, then=plain, headers=POP_HEADERS, on_lost_pop=self._lost.release)

    async def _send(self, request: Request[_Result], progress: Progress | None = None) -> Response[_Result]:
        return await self._transport.send(request, math.inf, Backoff(1), progress)

    def _refuse(self, batch: list[Delivery], error: QueenError, *, is_certain: bool) -> None:
        for delivery in batch:
            if not is_certain:
                self._transport.runtime.later(_loss(delivery, error))
            self.unstarted.pop(delivery).decide(may_start=False)
            self._owner.acked_early(delivery, False)

    async def _republish(self, delivery: Delivery) -> None:
        try:
            try:
                await self._push(delivery, None)
            except Full:
                # A timer waits for room.
                await self._push(delivery, 0.001)
            warn(self._transport.runtime, "%r is published again, because the worker stops", delivery.job)
        except QueenError as error:
            self._transport.runtime.later(_loss(delivery, error))
        finally:
            del self.unstarted[delivery]

    async def _push(self, delivery: Delivery, delay: float | None) -> None:
        job, writes = delivery.job, _transaction.Transaction()
        name = f"{job.transaction_id.rsplit(':', 1)[0]}:{new_id()}"
        push: Callable[..., object] = writes.push if delay is None else partial(writes.push_later, delay=delay)
        push(job.queue, job.data, partition=job.partition, transaction_id=name, headers=job.headers)
        result, _ = (await self._send(Request("POST", _PATH, _transaction.body(writes), _parse_alone))).value
        if isinstance(result, QueenError):
            raise result


def _parse_alone(body: Any) -> _Result:
    return _transaction.parse(body), None


def _loss(delivery: Delivery, error: QueenError) -> Callable[[], None]:
    return lambda: log.error("%r may be lost, because it was acked and cannot start: %s", delivery.job, error)

"""Sends a worker's acks. Concurrent acks share a request, which also pops for the slots that they free (rule W3)."""

import traceback
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from time import monotonic
from typing import Any, Protocol, TypeVar

from . import _results, _state, _transaction
from ._core import Core
from ._encoding import encode, milliseconds, present, route
from ._errors import QueenError, Unauthorized, Unavailable
from ._job import DeadLetter, Retry
from ._lease import Claim
from ._options import WorkerSettings
from ._pops import PARTITIONS_MAX, Popped, Pops
from ._runtime import Tasks, warn
from ._transport import Backoff, Request, Response

T = TypeVar("T")

_REQUESTS_MAX = 2
_REQUEST_BYTES = 1 << 20
_ERROR_BYTES_MAX = 8192
_CAUSES_MAX = 8
_ACK_PATH = route("ack", "batch")
_TRANSACTION_PATH = route("transaction")


@dataclass(slots=True)
class Ack:
    """Settles the claim's first job."""

    claim: Claim
    # What the handler raised.
    outcome: BaseException | None
    fields: dict[str, object]
    frees_slot: bool


class Owner(Protocol):
    """The worker's side."""

    def is_stopping(self) -> bool: ...

    def may_pop(self) -> bool: ...

    def settled(self, ack: Ack, is_accepted: bool) -> None: ...

    def committed(self, ack: Ack) -> None: ...

    def rolled_back(self, ack: Ack, error: QueenError) -> None: ...

    def receive(self, popped: Popped | None, requested: float) -> None: ...

    def fail(self, error: BaseException) -> None: ...


class Acks:
    def __init__(self, core: Core, settings: WorkerSettings, pops: Pops, tasks: Tasks, owner: Owner) -> None:
        self._core = core
        self._settings = settings
        self._pops = pops
        self._tasks = tasks
        self._owner = owner
        self._waiting: deque[Ack] = deque()
        self._requests = 0
        self._is_sender_due = False

    def settle(self, claim: Claim, outcome: BaseException | None) -> None:
        job = claim.jobs[0]
        fields: dict[str, object] = {
            "transactionId": job.transaction_id,
            "partitionId": claim.partition_id,
            "leaseId": claim.lease.id,
            "consumerGroup": self._settings.group,
            "status": "completed",
        }
        if outcome is not None:
            fields |= _failure(outcome, self._settings.tracebacks)
        ack = Ack(claim, outcome, fields, outcome is not None or len(claim.jobs) == 1)
        claim.is_acking = True
        if outcome is None and _transaction.has_writes(job):
            self._tasks.queue(self._commit(ack))
        else:
            self._waiting.append(ack)
            self._add_sender()

    def _add_sender(self) -> None:
        if self._core.settings.batch_size == 1 or (self._requests < _REQUESTS_MAX and not self._is_sender_due):
            self._requests += 1
            self._is_sender_due = True
            self._tasks.queue(self._send())

    async def _send(self) -> None:
        def parse(results: Any) -> list[tuple[bool, bool]]:
            return [(bool(it["success"]), bool(it.get("dlq"))) for _, it in zip(batch, results, strict=True)]

        self._is_sender_due = False
        batch: list[Ack] = []
        size = 0
        while self._waiting and len(batch) < self._core.settings.batch_size and size < _REQUEST_BYTES:
            batch.append(self._waiting.popleft())
            size += 256 if batch[-1].outcome is None else _ERROR_BYTES_MAX
        response = None
        try:
            body = encode({"consumerGroup": self._settings.group, "acknowledgments": [ack.fields for ack in batch]})
            response = await self._send_and_pop(Request("POST", _ACK_PATH, body, parse), "ack", batch)
            if response and self._settings.result_ttl:
                dead = [ack for ack, (_, is_dead) in zip(batch, response.value[0], strict=True) if is_dead]
                await self._store_failures(dead)
        except QueenError as error:
            self._owner.fail(error)
        finally:
            self._requests -= 1
        if self._waiting and self._core.settings.batch_size > 1:
            self._add_sender()
        for index, ack in enumerate(batch):
            self._owner.settled(ack, response is not None and response.value[0][index][0])
        self._pass_on(response)

    async def _commit(self, ack: Ack) -> None:
        body = _transaction.body(ack.claim.jobs[0], ack=[ack.fields])
        request = Request("POST", _TRANSACTION_PATH, body, _transaction.parse)
        result: object
        try:
            response = await self._send_and_pop(request, "transaction", [ack])
            result = response and response.value[0]
        except QueenError as error:
            response, result = None, error
        if isinstance(result, QueenError) and result.code != "rejected_ack":
            self._owner.rolled_back(ack, result)
        elif isinstance(result, list):
            self._owner.committed(ack)
        else:
            self._owner.settled(ack, False)
        self._pass_on(response)

    def _pass_on(self, response: Response[tuple[Any, Popped | None]] | None) -> None:
        self._owner.receive(response.value[1] if response else None, response.sent_at if response else 0.0)

    async def _store_failures(self, dead: list[Ack]) -> None:
        """Tells those who wait for the results of these jobs."""
        for ack in dead:
            job, writes = ack.claim.jobs[0], _transaction.Transaction()
            failure = {"error": ack.fields.get("error", "the message has reached maxDeliveries")}
            key = _results.key(self._settings.group, job.message_id)
            writes.put(_results.NAMESPACE, key, failure, ttl=self._settings.result_ttl)
            try:
                await _state.commit(self._core.transport, writes)
            except QueenError as error:
                warn(self._core.runtime, "cannot store the failure of %r as its result: %s", job, error)

    async def _send_and_pop(
        self, request: Request[T], kind: str, acks: list[Ack]
    ) -> Response[tuple[T, Popped | None]] | None:
        """Returns None if the leases ended without a response."""
        transport, lease = self._core.transport, self._settings.lease
        slots = min(sum(ack.frees_slot for ack in acks), PARTITIONS_MAX) if self._owner.may_pop() else 0
        timeout = min(max(lease / 3, 1.0), transport.timeout)
        parse: Callable[[Any], tuple[T, Popped | None]] = lambda body: (request.parse(body), None)  # noqa: E731
        attempt = plain = Request("POST", request.path, request.body, parse, timeout)
        if slots:
            # `nextError` is not read: the long poll reports an error that persists.
            def parse_both(body: Any) -> tuple[T, Popped | None]:
                return request.parse(body["result"]), self._pops.parse(body["next"])

            # Only the first attempt pops, because each repetition could lease more.
            attempt = Request("POST", self._pops.path(kind, slots), request.body, parse_both, timeout, then=plain)
        while True:
            try:
                return await transport.send(attempt, monotonic() + lease, Backoff(min(lease / 4, 5)))
            except Unavailable:
                if self._owner.is_stopping() or not any(ack.claim.lease.may_be_live() for ack in acks):
                    return None
            except QueenError as error:
                # The refusal can concern only the pop.
                if attempt is plain or isinstance(error, Unauthorized):
                    raise
            attempt = plain


def _failure(outcome: BaseException, has_traceback: bool) -> dict[str, object]:
    if isinstance(outcome, Retry):
        delay = milliseconds("delay", outcome.delay)
        return present(status="retry", delayMs=delay, delayKey=outcome.whole_key or None)
    is_dead = isinstance(outcome, DeadLetter)
    lines = [_describe(outcome, is_named=not is_dead)]
    cause = outcome.__cause__
    while cause and len(lines) <= _CAUSES_MAX:
        lines.append(f"caused by {_describe(cause)}")
        cause = cause.__cause__
    text = "\n".join(lines).encode(errors="replace")[:_ERROR_BYTES_MAX]
    if has_traceback and (room := _ERROR_BYTES_MAX - len(text) - 1) > 0:
        # The end of a traceback has the place of the error.
        text += b"\n" + "".join(traceback.format_exception(outcome)).encode(errors="replace")[-room:]
    return {"status": "dlq" if is_dead else "failed", "error": text.decode(errors="ignore")}


def _describe(error: BaseException, *, is_named: bool = True) -> str:
    try:
        return f"{type(error).__name__}: {error}" if is_named else str(error)
    except Exception:
        return type(error).__name__

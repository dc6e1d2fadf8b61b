"""One request with the acks and pops of several workers. Each part has its own pop key and outcome (rule W30)."""

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Any

from ._encoding import array, encode, route
from ._errors import QueenError
from ._pops import POP_HEADERS, SEPARATING_HEADERS
from ._transport import Progress, Request, Response, Transport, failure

_PATH = route("ack", "parts")


@dataclass(slots=True)
class Part:
    """One worker's share of a request."""

    queue: str
    # Of its pop, if it has one.
    query: str | None
    body: bytes
    ack_count: int
    timeout: float
    # Takes the body of its outcome and its pop key.
    parse: Callable[[Any, str], Any]
    on_lost_pop: Callable[[str], object]
    keeps_digits: bool
    pops_batches: bool = False
    pop_key: str = field(default_factory=lambda: os.urandom(16).hex())
    # None after any failure.
    response: Response[Any] | None = None

    def encode(self) -> bytes:
        pop = {"query": self.query, "popKey": self.pop_key} if self.query else {}
        return b'%s,"body":%s}' % (encode({"queue": self.queue, **pop})[:-1], self.body)

    def decide(self, status: int, body: Any, sent_at: float) -> None:
        if status != 200:
            self.fail(failure("the broker", status, body))
            return
        try:
            self.response = Response(self.parse(body, self.pop_key), sent_at, is_repetition=False)
        except (LookupError, TypeError, ValueError):
            self._release()

    def fail(self, error: QueenError) -> None:
        is_transient = error.status is not None and (error.status >= 500 or error.status == 408)
        if error.may_have_taken_effect or is_transient or error.code == "pop_outcome_unknown":
            self._release()

    def _release(self) -> None:
        """Its pop may have a lease that no response has carried (rule W24)."""
        if self.query:
            self.on_lost_pop(self.pop_key)


async def send_parts(transport: Transport, parts: Sequence[Part]) -> QueenError | None:
    """Makes one attempt, and gives each part its outcome. Returns the failure of the whole request, if any."""

    def parse(outcomes: Any) -> list[tuple[int, Any]]:
        return [(int(it["status"]), it["body"]) for _, it in zip(parts, outcomes, strict=True)]

    body, timeout = b'{"parts":%s}' % array([part.encode() for part in parts]), min(part.timeout for part in parts)
    # They apply to every pop, and a batch must not be separated.
    headers = POP_HEADERS if any(part.pops_batches for part in parts) else SEPARATING_HEADERS
    request = Request("POST", _PATH, body, parse, timeout, headers=headers)
    request.keeps_digits = any(part.keeps_digits for part in parts)
    progress: Progress = Progress(lambda: progress.failure is None)
    try:
        # The deadline bounds the wait for a Retry-After, and leaves the attempt its whole timeout.
        response = await transport.send(request, monotonic() + timeout * transport.node_count, progress=progress)
    except QueenError as error:
        for part in parts:
            part.fail(error)
        return error
    for part, (status, outcome) in zip(parts, response.value, strict=True):
        part.decide(status, outcome, response.sent_at)
    return None

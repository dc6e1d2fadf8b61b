"""A client's batches: jobs whose endings the broker counts, and a finishing job that runs after the last of them."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any, Generic, NamedTuple, Self, Unpack

from ._batch_writes import OUTSIDE_BLOCK, FinishingJob, PartOptions, encode_part
from ._core import Cores
from ._encoding import encode, route
from ._endings import BatchCounts
from ._errors import Conflict, Invalid
from ._job_address import Enqueued, JobAddress
from ._job_handle import AsyncJobHandle, handle_of
from ._kinds import JobKind, P, R
from ._message import Hooks, new_id
from ._state import AsyncDeadLetters, FailedMessage
from ._transport import Request
from ._version import VersionCheck

PATH = route("jobs", "batch")
# For one request. A larger part is sent alone.
_PARTS_MAX = 500
_BYTES_MAX = 1 << 20


class _Stored(NamedTuple):
    # The broker's own name for the batch, which selects its dead letters.
    id: str
    queues: list[str]
    counts: BatchCounts

    @classmethod
    def parse(cls, batch: Any) -> Self:
        return cls(batch["id"], list(batch["queues"]), BatchCounts._parse(batch))


class AsyncBatchHandle:
    """A batch by its ID. Each call raises `NotFound` if the broker does not have it."""

    def __init__(self, cores: Cores, address: JobAddress) -> None:
        self._cores = cores
        self._address = address
        self._letters = AsyncDeadLetters(cores)
        self.id = address.id

    async def counts(self) -> BatchCounts:
        """A finished batch can be read for at least an hour, and for seven days if parts have failed."""
        return (await self._call("read")).counts

    async def cancel(self) -> BatchCounts:
        """Seals the batch, and starts to cancel its pending parts. The finishing job then runs, and is told so."""
        return (await self._call("cancel")).counts

    async def dead_letters(self) -> AsyncIterator[FailedMessage]:
        """Yields the dead letters of the parts, the oldest of each queue first."""
        batch = await self._call("read")
        for queue in batch.queues:
            async for letter in self._letters.iterate(queue, batch=batch.id):
                yield letter

    async def replay(self, *, fresh: bool = False) -> int:
        """Replays the dead letters of the parts for their groups, and returns their number. No count changes."""
        batch, total = await self._call("read"), 0
        for queue in batch.queues:
            total += await self._letters.replay_all(queue, batch=batch.id, failed_group_only=True, fresh=fresh)
        return total

    async def _call(self, action: str) -> _Stored:
        body = encode(self._address.name_fields())
        request = Request("POST", f"{PATH}/{action}", body, _Stored.parse, version_check=VersionCheck.ENQUEUE)
        return await self._cores().transport.call(request)


class BatchWriter(Generic[R]):
    """Buffers the parts of a batch. Its callers take turns, so that its requests follow each other."""

    def __init__(self, cores: Cores, kind: JobKind[Any, R], job: FinishingJob) -> None:
        self._cores = cores
        self._kind = kind
        self._job = job
        self._parts: list[bytes] = []
        self._bytes = 0
        # The finishing job, from the first response.
        self._opened: Enqueued | None = None
        self._is_open = False
        self.is_duplicate = False

    async def open(self) -> None:
        if self._opened:
            raise Invalid("the batch's `with` block can run only once: call client.batch again")
        await self._send(seal=False)
        self._is_open = True

    async def add(self, part: bytes) -> None:
        if not self._is_open:
            raise Invalid(OUTSIDE_BLOCK)
        if len(self._parts) >= _PARTS_MAX or self._bytes + len(part) > _BYTES_MAX:
            await self.flush()
        if not self.is_duplicate:
            self._parts.append(part)
            self._bytes += len(part)

    async def flush(self) -> None:
        if self._is_open and self._parts:
            await self._send(seal=False)

    async def seal(self) -> None:
        self._is_open = False
        if not self.is_duplicate:
            await self._send(seal=True)

    def abandon(self) -> None:
        self._is_open = False

    def handle(self) -> AsyncJobHandle[R]:
        if self._opened is None:
            raise Invalid("the batch has no finishing job before its `with` block")
        return handle_of(self._cores, self._kind, self._job.address, self._opened)

    async def _send(self, *, seal: bool) -> None:
        """After an error the parts stay in the buffer, so a caller that catches it cannot seal without them."""
        message_id = self._opened.message_id if self._opened else None
        key = new_id() if seal else None
        body = self._job.with_parts(self._parts, seal=seal, message_id=message_id, idempotency_key=key)
        request = Request("POST", PATH, body, _parse_write, version_check=VersionCheck.ENQUEUE)
        job, counts = await self._cores().transport.call(request)
        if self._opened and job.is_duplicate and (ending := _early_ending(counts)):
            raise Conflict(f"the batch {job.id!r} has ended before it was sealed: {ending}", code="batch_ended")
        self._opened, self.is_duplicate = self._opened or job, job.is_duplicate
        self._parts, self._bytes = [], 0


def _parse_write(body: Any) -> tuple[Enqueued, BatchCounts | None]:
    return Enqueued.parse(body), BatchCounts._parse(body["batch"]) if body.get("batch") else None


def _early_ending(counts: BatchCounts | None) -> str | None:
    """None if another producer has sealed the batch."""
    if counts is None:
        return "it was removed"
    return {"deadline": "its deadline has passed", "cancelled": "it was cancelled"}.get(counts.reason or "")


class AsyncBatch(AsyncBatchHandle, Generic[R]):
    """The `async with` block of `client.batch`, which opens the batch, and seals it unless it ends with an error.

    A call raises `Conflict` with the code "batch_ended" if the batch was cancelled or removed, or is past its deadline.
    """

    def __init__(self, cores: Cores, hooks: Hooks, kind: JobKind[Any, R], job: FinishingJob) -> None:
        super().__init__(cores, job.address)
        self._hooks = hooks
        self._writer = BatchWriter(cores, kind, job)
        self._turn = asyncio.Lock()

    @property
    def duplicate(self) -> bool:
        """Whether the batch was sealed already. It then ignores further parts."""
        return self._writer.is_duplicate

    @property
    def job(self) -> AsyncJobHandle[R]:
        """The finishing job, which is "scheduled" until the batch finishes."""
        return self._writer.handle()

    async def enqueue(self, kind: JobKind[P, Any], payload: P, **options: Unpack[PartOptions]) -> None:
        """Buffers a part, and waits only to send a full buffer. It needs an ID, which the batch stores once."""
        part = encode_part(self._hooks, kind, payload, options)
        async with self._turn:
            await self._writer.add(part)

    async def flush(self) -> None:
        """Sends the buffered parts now, so that they can start."""
        async with self._turn:
            await self._writer.flush()

    async def __aenter__(self) -> Self:
        await self._writer.open()
        return self

    async def __aexit__(self, error_type: object, *_: object) -> None:
        if error_type is not None:
            return self._writer.abandon()
        async with self._turn:
            await self._writer.seal()

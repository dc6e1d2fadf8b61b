"""A lease as the worker knows it, and its renewal (rule W4).

The broker starts a lease at some time between a request and its response. The worker therefore counts from before it
sent the request, and compares no times with the broker.
"""

import itertools
import math
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from time import monotonic
from typing import Any

from ._encoding import encode, route
from ._errors import Closed, QueenError
from ._job import CancelCause, Job
from ._lease_table import ClaimKey, Slot
from ._permits import Permit
from ._runtime import warn
from ._transport import Backoff, Progress, Request, Response, Transport

_RENEW_AFTER = 1 / 3
_CANCEL_AFTER = 0.8
# How long a partition waits for the release of its whole lease, before it is released alone (rule W26).
_RELEASE_AFTER = 1.0


def _claim_key(job: Job) -> ClaimKey:
    return job._partition_id, job._separate_offset


@dataclass(slots=True, eq=False)
class Claim:
    """The messages of one partition under one lease, or one separate job of a line. It occupies a worker's slot."""

    lease: "Lease"
    jobs: deque[Job]
    # The job whose handler is running, since when, and for how long it may.
    running: Job | None = None
    began: float = 0.0
    time_limit: float = math.inf
    # Cancels an async handler. A thread cannot be interrupted.
    interrupt: Callable[[], object] | None = None
    is_acking: bool = False
    # With `pipeline_acks`: the last completed job that no ack covers yet, and whether such an ack is in flight.
    unacked: Job | None = None
    is_flushing: bool = False
    # What waits until the broker has those acks.
    after_flush: Callable[[], None] | None = None
    is_cancelled: bool = False
    # The locks to release before the partition continues.
    releases: Sequence[Permit] = ()
    # The later claims that wait for this one, and the number of earlier ones that it waits for.
    successors: Sequence["Claim"] = ()
    predecessors: int = 0
    partition_id: str = field(init=False)
    key: ClaimKey = field(init=False)
    # The offsets that the pop delivered.
    first: int = field(init=False)
    last: int = field(init=False)
    is_unordered: bool = field(init=False)

    def __post_init__(self) -> None:
        self.partition_id = self.jobs[0]._partition_id
        self.key = _claim_key(self.jobs[0])
        self.first = self.jobs[0].offset
        self.last = self.jobs[-1].offset
        self.is_unordered = self.jobs[0]._is_unordered

    def limit_at(self) -> float:
        return self.began + self.time_limit

    def excludes(self, other: "Claim") -> bool:
        """Whether the broker never leases these claims of one partition together (rule W23)."""
        are_ordered = not (self.is_unordered or other.is_unordered)
        return are_ordered or (self.first <= other.last and other.first <= self.last)

    def cancel(self, cause: CancelCause = "lease_lost") -> None:
        if not self.is_cancelled:
            self.is_cancelled = True
            self.lease.has_cancelled_handler |= self.running is not None
            self.cancel_handler(cause)

    def cancel_handler(self, cause: CancelCause) -> None:
        if self.running and not self.running._is_cancelled:
            self.running._cancel(cause)
            if self.interrupt:
                self.interrupt()


class Lease:
    """Covers all partitions of one pop."""

    def __init__(self, lease_id: str, length: int, requested: float) -> None:
        self.id = lease_id
        self.received_at = monotonic()
        # No job starts after this time, because one of them has expired (rule W32).
        self.start_by = math.inf
        # The partition ID and the offset of the last job that each cancelled handler was given (rule W33).
        self.started: list[tuple[str, int]] = []
        self.claims: set[Claim] = set()
        # Claims whose next handler waits for a renewal.
        self.waiting: list[Claim] = []
        # Whether a claim ended with messages that the broker may still hold under this lease.
        self.has_leftovers = False
        # Such claims that wait for a release, and since when.
        self._leftovers: list[Claim] = []
        self._leftovers_since = 0.0
        self.has_cancelled_handler = False
        self.is_renewing = False
        self.is_ended = False
        # The partitions and offsets of the messages that were cancelled in the broker.
        self._withdrawn: set[tuple[str, int]] = set()
        # The claims that the broker has taken away.
        self._lost: set[ClaimKey] = set()
        # Under the runner: where the supervisor sees the lease, and records its own renewals.
        self.slot: Slot | None = None
        # Whether the supervisor releases it, after it has killed the process.
        self.is_left_to_supervisor = False
        self._length = length
        self._requested = requested
        self._renewal: Progress | None = None
        # A long poll can use up a lease. No handler starts before its renewal then, so none needs to be cancelled.
        self._cancel_at = (monotonic() if self.is_due() else requested) + length * _CANCEL_AFTER

    def may_be_live(self) -> bool:
        return monotonic() < max(self._requested, self.slot.renewed_outside() if self.slot else 0) + self._length

    def is_due(self) -> bool:
        return monotonic() >= self._requested + self._length * _RENEW_AFTER

    def is_expiring(self) -> bool:
        # After the supervisor's renewal it stays due, because only its own tells the worker of what was cancelled.
        outside = self.slot.renewed_outside() if self.slot else 0
        return monotonic() >= max(self._cancel_at, outside + self._length * _CANCEL_AFTER if outside else 0)

    def has_missed_renewal(self) -> bool:
        """Whether the supervisor got the latest response, which may have named cancelled messages."""
        return self.slot is not None and self.slot.renewed_outside() > self._requested

    def is_withdrawn(self, job: Job) -> bool:
        """Whether a renewal has reported that the job's message, or another of its batch, is cancelled."""
        withdrawn = self._withdrawn
        return bool(withdrawn) and any((it.partition, it.offset) in withdrawn for it in (job, *job._followers))

    def unfinished_jobs(self) -> Iterator[Job]:
        """The jobs that run or wait, and are not known to be cancelled."""
        for claim in (it for it in self.claims if not it.is_cancelled):
            ended = 1 + len(claim.jobs[0]._followers) if claim.is_acking and claim.jobs else 0
            for job in itertools.islice(claim.jobs, ended, None):
                if not (job._is_cancelled or (job.partition, job.offset) in self._withdrawn):
                    yield job

    def revoke(self, job: Job, *, is_cancelled: bool) -> None:
        """Another request than a renewal has reported that the job is cancelled, or else that its claim is lost."""
        if is_cancelled:
            self._withdrawn.add((job.partition, job.offset))
        else:
            self._lost.add(_claim_key(job))
        self.cancel_withdrawn()

    def _cause(self, job: Job | None) -> CancelCause:
        return "cancelled" if job and self.is_withdrawn(job) else "lease_lost"

    def cancel_withdrawn(self) -> None:
        for claim in self.claims if self._withdrawn or self._lost else ():
            if claim.key in self._lost:
                # Its attempt is over, so the other claims' messages may still be released.
                claim.is_cancelled = True
                claim.cancel_handler(self._cause(claim.running))
            elif claim.running and self.is_withdrawn(claim.running):
                claim.cancel_handler("cancelled")

    def add_leftover(self, claim: Claim) -> None:
        if not self._leftovers:
            self._leftovers_since = monotonic()
        self._leftovers.append(claim)
        self.has_leftovers = True

    def take_due_leftovers(self) -> list[Claim]:
        """The claims that must no longer wait for the lease's other handlers."""
        if not self._leftovers or not (self.is_ended or monotonic() >= self._leftovers_since + _RELEASE_AFTER):
            return []
        due, self._leftovers = self._leftovers, []
        return due

    def end(self, cause: CancelCause = "lease_lost") -> None:
        """Stops the renewals, and cancels the handlers."""
        self.is_ended = True
        if slot := self.slot:
            self.slot = None
            if not self.is_left_to_supervisor:
                slot.free()
        if self._renewal and self._renewal.connection:
            self._renewal.connection.abort()
        for claim in self.claims:
            claim.cancel(cause)

    async def renew(self, transport: Transport) -> None:
        """Continues until the broker has renewed the lease, or the lease has ended."""
        self._renewal, has_warned = Progress(lambda: not self.is_ended), False
        while not self.is_ended:
            try:
                if not await self.extend(transport, math.inf, self._renewal):
                    self.end()
                break
            except Closed:
                self.end()
            except QueenError as error:
                if not (self.is_ended or has_warned):
                    warn(transport.runtime, "cannot renew a lease: %s", error)
                # A refusal does not end the lease, and the next token may be accepted.
                has_warned, resume_at = True, monotonic() + self._length / 10
                while not self.is_ended and monotonic() < resume_at:
                    await transport.runtime.sleep(0.05)
        self.cancel_withdrawn()

    async def extend(self, transport: Transport, deadline: float, progress: Progress | None = None) -> bool:
        """Only records the response and sets events, so another thread may call it too."""
        response = await extend(transport, self.id, self._length, deadline, progress)
        withdrawn, held = response.value
        claims = list(self.claims)
        self._withdrawn.update(withdrawn)
        if held:
            self._lost.update(it.key for it in claims if it.key not in held)
        for claim in claims if withdrawn or self._lost else ():
            # A handler that blocks the event loop can see only its event.
            if (job := claim.running) and (self.is_withdrawn(job) or claim.key in self._lost):
                for member in (job, *job._followers):
                    member.cancel_cause = member.cancel_cause or self._cause(job)
                    member.cancelled.set()
        if not held:
            return False
        self._requested = max(self._requested, response.sent_at)
        self._cancel_at = self._requested + self._length * _CANCEL_AFTER
        if slot := self.slot:
            slot.renewed(self._requested)
        return True

    async def release(self, transport: Transport) -> None:
        await release(transport, self.id, self._release_deadline(transport), self.started)

    async def release_partitions(self, transport: Transport, claims: Collection[Claim]) -> bool:
        """Returns whether the broker has confirmed it. The lease keeps its other claims."""
        path = route("lease", self.id, "release-partitions")
        keys = [claim.key for claim in claims]
        whole = [partition_id for partition_id, offset in keys if offset is None]
        jobs = [(partition_id, offset) for partition_id, offset in keys if offset is not None]
        body = encode({"partitionIds": whole, **_jobs_field("jobs", jobs), **_jobs_field("started", self.started)})
        request = Request("POST", path, body, lambda body: int(body["released"]))
        try:
            await transport.send(request, self._release_deadline(transport))
        except QueenError as error:
            warn(transport.runtime, "cannot release some partitions, so they wait for their lease to end: %s", error)
            return False
        return True

    def _release_deadline(self, transport: Transport) -> float:
        return min(max(self._requested + self._length, monotonic() + 1), monotonic() + transport.deadline)


# The cancelled messages, and the keys that a renewed claim can have. A lease that has ended has none.
_Extension = tuple[set[tuple[str, int]], set[ClaimKey]]


async def extend(
    transport: Transport, lease_id: str, length: int, deadline: float, progress: Progress | None = None
) -> Response[_Extension]:
    # Short enough for another attempt before the handlers are cancelled.
    timeout = min(max(length / 5, 0.5), transport.timeout)
    request = Request("POST", route("lease", lease_id, "extend"), encode({"seconds": length}), _parse, timeout)
    return await transport.send(request, deadline, Backoff(longest=length / 10), progress)


def _jobs_field(name: str, places: Iterable[tuple[str, int]]) -> dict[str, object]:
    """An empty list is omitted, because a broker of 0.9.0 would warn about the field `jobs`."""
    jobs = [{"partitionId": partition_id, "offset": offset} for partition_id, offset in places]
    return {name: jobs} if jobs else {}


async def release(transport: Transport, lease_id: str, deadline: float, started: Iterable[tuple[str, int]]) -> None:
    body = encode(_jobs_field("started", started))
    request = Request("POST", route("lease", lease_id, "release"), body, lambda body: int(body["released"]))
    try:
        await transport.send(request, deadline)
    except QueenError as error:
        warn(transport.runtime, "cannot release a lease, so its messages return when it expires: %s", error)


def _parse(body: Any) -> _Extension:
    cancelled = {(it["partition"], it["offset"]) for it in body.get("cancelled", ())}
    held = body.get("held", ()) if body["renewed"] else ()
    # A job that is the lease's only one of its line has an offset here, but none in its key.
    return cancelled, {(it["partitionId"], offset) for it in held for offset in (None, it.get("offset"))}

"""Shared memory in which a process of the runner shows its leases to the supervisor.

The process only stores into it, which needs no system call and no turn of the interpreter lock. All times are those of
the monotonic clock, which the processes of a host share.
"""

import math
import mmap
import os
import struct
import tempfile
from collections.abc import Iterator
from typing import NamedTuple

# The process writes the first five fields, and the supervisor the last two. An unused slot starts with a zero byte.
_ENTRY = struct.Struct("=36sIddd")
_RENEWAL = struct.Struct("=d40s")
_TIME = struct.Struct("=d")
_REQUESTED_AT, _RUNNING_AT, _LIMIT_AT = 40, 48, 56
_SIZE = _ENTRY.size + _RENEWAL.size
_ID_BYTES = 36
# A slot can instead have a job that has started: the mark, its lease's ID, its partition's ID and its offset.
_JOB = struct.Struct("=B36sQQ")
_JOB_MARK = 1

# Names a claim within its lease: the ID of its partition, and for a separate job of a line its offset.
ClaimKey = tuple[str, int | None]


def create() -> int:
    """Returns the descriptor of an empty file without a name."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("queen-leases")
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


class Slot:
    __slots__ = ("_table", "_at", "_id", "_running", "_jobs")

    def __init__(self, table: "Table", at: int, lease_id: bytes) -> None:
        self._table = table
        self._at = at
        self._id = lease_id
        self._running = 0
        # The slots of its jobs.
        self._jobs: dict[ClaimKey, int] = {}

    def renewed(self, requested: float) -> None:
        # The thread that renews for a blocked event loop can be late.
        if self._id:
            _TIME.pack_into(self._table.memory, self._at + _REQUESTED_AT, requested)

    def started(self, limit_at: float) -> None:
        self.limit(limit_at)
        self._count(1)

    def ended(self) -> None:
        self._count(-1)

    def note_job(self, claim: ClaimKey, offset: int) -> None:
        """Shows a claim's latest job, for the release that follows if the process is killed (rule W33)."""
        if (at := self._jobs.get(claim)) is None:
            try:
                at = self._jobs[claim] = self._table.free.pop()
            except IndexError:
                # The table has room for all slots of a worker, up to a concurrency of about 10,000.
                return
        _JOB.pack_into(self._table.memory, at, 0, self._id, int(claim[0]), offset)
        self._table.memory[at] = _JOB_MARK

    def forget_job(self, claim: ClaimKey) -> None:
        if (at := self._jobs.pop(claim, None)) is not None:
            self._table.memory[at] = 0
            self._table.free.append(at)

    def limit(self, limit_at: float) -> None:
        """Sets the latest time limit among the lease's running jobs."""
        _TIME.pack_into(self._table.memory, self._at + _LIMIT_AT, limit_at)

    def renewed_outside(self) -> float:
        """When the supervisor sent its latest successful renewal, or 0."""
        sent_at, lease_id = _RENEWAL.unpack_from(self._table.memory, self._at + _ENTRY.size)
        return float(sent_at) if lease_id[:_ID_BYTES] == self._id else 0.0

    def free(self) -> None:
        for claim in list(self._jobs):
            self.forget_job(claim)
        self._table.memory[self._at], self._id = 0, b""
        self._table.free.append(self._at)

    def _count(self, change: int) -> None:
        self._running += change
        _TIME.pack_into(self._table.memory, self._at + _RUNNING_AT, self._running)


class Table:
    """The process's side."""

    def __init__(self, descriptor: int, slots: int) -> None:
        os.ftruncate(descriptor, slots * _SIZE)
        self.memory = mmap.mmap(descriptor, slots * _SIZE)
        self.free = list(range((slots - 1) * _SIZE, -1, -_SIZE))

    def add(self, lease_id: str, worker: int, requested: float) -> Slot | None:
        if len(name := lease_id.encode()) != _ID_BYTES:
            return None
        try:
            at = self.free.pop()
        except IndexError:
            return None
        # The first byte comes last, so that the supervisor sees no half of an entry.
        _ENTRY.pack_into(self.memory, at, b"\0" + name[1:], worker, requested, 0, math.inf)
        self.memory[at] = name[0]
        return Slot(self, at, name)


class Entry(NamedTuple):
    """The supervisor's copy of a slot."""

    at: int
    lease_id: str
    worker: int
    # When the latest successful renewal was sent, by either side.
    requested: float
    has_handler: bool
    limit_at: float


def read(descriptor: int) -> Iterator[Entry]:
    data = os.pread(descriptor, os.fstat(descriptor).st_size, 0)
    for index, first_byte in enumerate(data[::_SIZE]):
        if first_byte not in (0, _JOB_MARK):
            name, worker, requested, running, limit_at = _ENTRY.unpack_from(data, at := index * _SIZE)
            sent_at, renewed = _RENEWAL.unpack_from(data, at + _ENTRY.size)
            requested = max(requested, sent_at) if renewed[:_ID_BYTES] == name else requested
            yield Entry(at, name.decode(errors="replace"), worker, requested, running > 0, limit_at)


def read_jobs(descriptor: int) -> dict[str, list[tuple[str, int]]]:
    """The partition ID and the offset of each job that has started, by the ID of its lease."""
    data = os.pread(descriptor, os.fstat(descriptor).st_size, 0)
    jobs: dict[str, list[tuple[str, int]]] = {}
    for index, first_byte in enumerate(data[::_SIZE]):
        if first_byte == _JOB_MARK:
            _, name, partition_id, offset = _JOB.unpack_from(data, index * _SIZE)
            jobs.setdefault(name.decode(errors="replace"), []).append((str(partition_id), offset))
    return jobs


def record_renewal(descriptor: int, entry: Entry, sent_at: float) -> None:
    os.pwrite(descriptor, _RENEWAL.pack(sent_at, entry.lease_id.encode()), entry.at + _ENTRY.size)

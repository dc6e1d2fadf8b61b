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


def create() -> int:
    """Returns the descriptor of an empty file without a name."""
    if hasattr(os, "memfd_create"):
        return os.memfd_create("queen-leases")
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


class Slot:
    __slots__ = ("_table", "_at", "_id", "_running")

    def __init__(self, table: "Table", at: int, lease_id: bytes) -> None:
        self._table = table
        self._at = at
        self._id = lease_id
        self._running = 0

    def renewed(self, requested: float) -> None:
        # The thread that renews for a blocked event loop can be late.
        if self._id:
            _TIME.pack_into(self._table.memory, self._at + _REQUESTED_AT, requested)

    def started(self, limit_at: float) -> None:
        self.limit(limit_at)
        self._count(1)

    def ended(self) -> None:
        self._count(-1)

    def limit(self, limit_at: float) -> None:
        """Sets the latest time limit among the lease's running jobs."""
        _TIME.pack_into(self._table.memory, self._at + _LIMIT_AT, limit_at)

    def renewed_outside(self) -> float:
        """When the supervisor sent its latest successful renewal, or 0."""
        sent_at, lease_id = _RENEWAL.unpack_from(self._table.memory, self._at + _ENTRY.size)
        return float(sent_at) if lease_id[:_ID_BYTES] == self._id else 0.0

    def free(self) -> None:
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
    for index, is_used in enumerate(data[::_SIZE]):
        if is_used:
            name, worker, requested, running, limit_at = _ENTRY.unpack_from(data, at := index * _SIZE)
            sent_at, renewed = _RENEWAL.unpack_from(data, at + _ENTRY.size)
            requested = max(requested, sent_at) if renewed[:_ID_BYTES] == name else requested
            yield Entry(at, name.decode(errors="replace"), worker, requested, running > 0, limit_at)


def record_renewal(descriptor: int, entry: Entry, sent_at: float) -> None:
    os.pwrite(descriptor, _RENEWAL.pack(sent_at, entry.lease_id.encode()), entry.at + _ENTRY.size)

"""A batch that a handler creates with its commit, or across its checkpoints."""

from typing import Any, Self, Unpack

from ._batch_writes import OUTSIDE_BLOCK, BatchWrite, FinishingJob, PartOptions, encode_part
from ._errors import Invalid
from ._kinds import JobKind, P
from ._transaction import Transaction


class JobBatch:
    """The `with` block of `job.open_batch`. It sends nothing itself, so async handlers use it in the same way."""

    def __init__(self, writes: Transaction, job: FinishingJob) -> None:
        self._writes = writes
        self._job = job
        self._is_open = False
        self.id = job.address.id

    def enqueue(self, kind: JobKind[P, Any], payload: P, **options: Unpack[PartOptions]) -> None:
        """Adds a part with the job's next checkpoint or its commit. It needs an ID, which the batch stores once."""
        if not self._is_open:
            raise Invalid(OUTSIDE_BLOCK)
        self._write(BatchWrite(self._job, encode_part(self._writes._hooks, kind, payload, options)))

    def __enter__(self) -> Self:
        self._write(BatchWrite(self._job))
        self._is_open = True
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        self._is_open = False
        if error_type is None:
            self._write(BatchWrite(self._job, seals=True))

    def _write(self, write: BatchWrite) -> None:
        self._writes._add(self._writes._operations, write)

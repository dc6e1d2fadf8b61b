"""Writes the progress of a worker's running jobs, in shared requests (rule D5)."""

import math
from collections import deque
from collections.abc import Iterable
from time import monotonic

from . import _commits, _transaction
from ._core import Core
from ._errors import QueenError, Unavailable
from ._job import ENDED_CODES, Job
from ._lease import Lease
from ._runtime import report_failure, warn
from ._transport import Progress
from ._version import VersionCheck

_INTERVAL = 1.0
_REQUESTS_MAX = 2
# With values of 4 KiB, a request stays below 1 MiB.
_JOBS_MAX = 200


class ProgressWriter:
    def __init__(self, core: Core, leases: Iterable[Lease]) -> None:
        self._core = core
        self._leases = leases
        self._jobs_max = min(core.settings.batch_size, _JOBS_MAX)
        self._due: deque[tuple[Lease, Job]] = deque()
        self.tasks = core.runtime.tasks(report_failure(core.runtime, "cannot write a job's progress"))

    def start_if_due(self) -> None:
        for lease, job in ((it.lease, it.running) for each in self._leases for it in each.claims if it.running):
            if job._progress != job._sent_progress and monotonic() >= job._progress_at:
                job._progress_at = math.inf
                self._due.append((lease, job))
        if self._due and self.tasks.running < _REQUESTS_MAX:
            self.tasks.spawn(self._write_due())

    async def _write_due(self) -> None:
        while self._due:
            await self._write([self._due.popleft() for _ in range(min(len(self._due), self._jobs_max))])

    async def _write(self, due: list[tuple[Lease, Job]]) -> None:
        def is_wanted() -> bool:
            """It is not repeated with the progress of a job that has ended."""
            return progress.failure is None or not any(job._is_closed for _, job in due)

        if not (due := [(lease, job) for lease, job in due if not job._is_closed]):
            return
        transport, progress = self._core.transport, Progress(is_wanted, may_defer=True)
        values = [job._progress for _, job in due]
        request = _commits.request(transport, [_body(lease, job) for lease, job in due], VersionCheck.LENIENT)
        try:
            outcomes = (await transport.send(request, progress=progress)).value
        except QueenError as error:
            if len(due) > 1 and not isinstance(error, Unavailable):
                # A refusal of the whole request says nothing about any one job.
                for one in due:
                    await self._write([one])
                return
            outcomes = [error] * len(due)
        for (_, job), value, outcome in zip(due, values, outcomes, strict=True):
            if not isinstance(outcome, QueenError):
                job._sent_progress = value
            # The transport logs an outage. After a refusal, the job writes no more progress.
            elif not isinstance(outcome, Unavailable):
                if outcome.code not in ENDED_CODES:
                    warn(self._core.runtime, "cannot write the progress of %r: %s", job, outcome)
                continue
            job._progress_at = monotonic() + _INTERVAL


def _body(lease: Lease, job: Job) -> bytes:
    writes = _transaction.Transaction()
    writes._job, writes._needs_key = job._note(lease.id, b'"progress":%s' % job._progress), False
    return _transaction.body(writes)

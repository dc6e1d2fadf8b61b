"""Writes the progress and the checkpoints of a worker's running jobs."""

import math
from collections.abc import Iterable
from time import monotonic
from typing import Any

from . import _running
from ._blocking import BlockingRuntime
from ._commits import commit_alone
from ._core import Core
from ._encoding import encode
from ._errors import Invalid, QueenError, Unavailable
from ._job import Job
from ._lease import Lease
from ._runtime import report_failure, warn
from ._transaction import Transaction, move_writes
from ._transport import Progress
from ._version import VersionCheck

_PROGRESS_INTERVAL = 1.0
_ENDED = ("rejected_ack", "job_cancelled")


class Checkpoints:
    def __init__(self, core: Core, leases: Iterable[Lease]) -> None:
        self._core, self._leases = core, leases
        self.run = core.runtime.run
        self.tasks = core.runtime.tasks(report_failure(core.runtime, "cannot write a job's progress"))

    def send_progress(self) -> None:
        for lease, job in ((it.lease, it.running) for each in self._leases for it in each.claims if it.running):
            if job._progress != job._sent_progress and monotonic() >= job._progress_at:
                job._progress_at = math.inf
                self.tasks.spawn(self._write_progress(lease, job))

    async def last(self, job: Job) -> Any:
        self._check_caller()
        return (await self._core.transport.call(_running.request([job], checkpoints=True)))[0].get("checkpoint")

    async def save(self, job: Job, value: bytes) -> None:
        self._check_caller()
        job.raise_if_cancelled()
        lease = next((lease for lease in self._leases for it in lease.claims if it.running is job), None)
        if lease is None or job._doubt:
            raise job._doubt or Invalid("the job's handler has returned: wait for the work that saves checkpoints")
        writes, progress = move_writes(job, Transaction()), Progress(lambda: not job._is_cancelled)
        # Until the outcome is known, neither the ack nor another checkpoint may commit later writes without these.
        job._doubt = QueenError("the outcome of an earlier checkpoint is unknown", may_have_taken_effect=True)
        try:
            await self._core.separators.place(writes)
            await self._commit(lease, job, writes, b'"checkpoint":%s' % value, progress)
        except QueenError as error:
            if not (progress.is_uncertain and error.may_have_taken_effect):
                move_writes(writes, job)
                job._doubt = None
            if error.code in _ENDED:
                lease.revoke(job, is_cancelled=error.code == "job_cancelled")
                # A task that has cancelled itself must receive that before its handler ends.
                await self._core.runtime.sleep(0)
            job.raise_if_cancelled()
            raise
        job._doubt = None

    def _check_caller(self) -> None:
        if isinstance(runtime := self._core.runtime, BlockingRuntime) and not runtime.is_inside():
            raise Invalid("the job is not an AsyncClient's: call the method without _async")

    async def _write_progress(self, lease: Lease, job: Job) -> None:
        value, writes, progress = job._progress, Transaction(), Progress(lambda: not job._is_closed)
        writes._needs_key = False
        try:
            await self._commit(lease, job, writes, b'"progress":%s' % value, progress)
            job._sent_progress = value
        except QueenError as error:
            # The transport logs an outage. After a refusal, the job writes no more progress.
            if not isinstance(error, Unavailable):
                if error.code not in _ENDED:
                    warn(self._core.runtime, "cannot write the progress of %r: %s", job, error)
                return
        job._progress_at = monotonic() + _PROGRESS_INTERVAL

    async def _commit(self, lease: Lease, job: Job, writes: Transaction, field: bytes, progress: Progress) -> None:
        writes._job = b"%s,%s}" % (encode(job._address() | {"leaseId": lease.id})[:-1], field)
        writes._version_check = VersionCheck.JOBS
        await commit_alone(self._core.transport, writes, progress=progress)

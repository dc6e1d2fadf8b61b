"""Writes and reads the checkpoints of a worker's running jobs."""

from collections.abc import Iterable
from typing import Any

from . import _running
from ._blocking import BlockingRuntime
from ._core import Core
from ._errors import Full, Invalid, QueenError
from ._job import ENDED_CODES, Job
from ._lease import Lease
from ._transaction import Transaction, move_writes


class Checkpoints:
    def __init__(self, core: Core, leases: Iterable[Lease]) -> None:
        self._core, self._leases = core, leases
        self.run = core.runtime.run

    async def last(self, job: Job) -> Any:
        self._check_caller()
        return (await self._core.transport.call(_running.request([job], checkpoints=True)))[0].get("checkpoint")

    async def save(self, job: Job, value: bytes) -> None:
        self._check_caller()
        job.raise_if_cancelled()
        lease = next((lease for lease in self._leases for it in lease.claims if it.running is job), None)
        if lease is None or job._doubt:
            raise job._doubt or Invalid("the job's handler has returned: wait for the work that saves checkpoints")
        writes = move_writes(job, Transaction())
        writes._has_guard = job._has_guard
        # The checkpoints of different jobs have no order.
        writes._names.clear()
        writes._job = job._note(lease.id, b'"checkpoint":%s' % value)
        # Until the outcome is known, neither the ack nor another checkpoint may commit later writes without these.
        job._doubt = QueenError("the outcome of an earlier checkpoint is unknown", may_have_taken_effect=True)
        try:
            await self._core.commits.commit(writes, is_wanted=lambda: not job._is_cancelled)
        except QueenError as error:
            if not error.may_have_taken_effect:
                move_writes(writes, job)
                job._doubt = None
            if isinstance(error, Full):
                job._no_room = error
            if error.code in ENDED_CODES:
                lease.revoke(job, is_cancelled=error.code == "job_cancelled")
                # A task that has cancelled itself must receive that before its handler ends.
                await self._core.runtime.sleep(0)
            job.raise_if_cancelled()
            raise
        job._doubt = None

    def _check_caller(self) -> None:
        if isinstance(runtime := self._core.runtime, BlockingRuntime) and not runtime.is_inside():
            raise Invalid("the job is not an AsyncClient's: call the method without _async")

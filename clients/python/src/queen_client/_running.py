"""Asks once a second whether the jobs that a client's workers have held for long are cancelled (rule D4)."""

from collections.abc import Sequence
from time import monotonic
from typing import Any

from ._encoding import encode, route
from ._errors import Forbidden, QueenError, Unavailable
from ._job import Job
from ._lease import Lease
from ._runtime import report_failure, warn
from ._transport import Request, Transport

_INTERVAL = 1.0
_ENTRIES_MAX = 1000
# After a refusal, only renewals report a cancel for so long.
_PAUSE = 60.0


def request(jobs: Sequence[Job], **options: bool) -> Request[list[dict[str, Any]]]:
    path, body = route("jobs", "running"), encode({"entries": [job._address() for job in jobs], **options})
    return Request("POST", path, body, lambda body: [dict(it) for _, it in zip(jobs, body["entries"], strict=True)])


class Running:
    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self.tasks = transport.runtime.tasks(report_failure(transport.runtime, "cannot look for cancelled jobs"))
        # The leases of each worker, and the end of the pause of each queue and group whose request was refused.
        self.workers: dict[object, set[Lease]] = {}
        self._resume_at: dict[tuple[str, str], float] = {}

    def start_if_due(self) -> None:
        if not self.tasks.running and self._due():
            self.tasks.spawn(self._watch())

    def _due(self) -> list[tuple[Lease, Job]]:
        now = monotonic()
        old = (lease for leases in self.workers.values() for lease in leases if now >= lease.received_at + _INTERVAL)
        held = ((lease, job) for lease in old for job in lease.unfinished_jobs())
        return [(lease, job) for lease, job in held if now >= self._resume_at.get((job.queue, job._group), 0)]

    async def _watch(self) -> None:
        while due := self._due():
            next_at = monotonic() + _INTERVAL
            for start in range(0, len(due), _ENTRIES_MAX):
                await self._ask(due[start : start + _ENTRIES_MAX])
            await self._transport.runtime.sleep(next_at - monotonic())

    async def _ask(self, due: list[tuple[Lease, Job]]) -> None:
        try:
            rows = (await self._transport.send(request([job for _, job in due]), monotonic() + 2 * _INTERVAL)).value
        except QueenError as error:
            workers = {(job.queue, job._group) for _, job in due}
            if isinstance(error, Forbidden) and len(workers) > 1:
                for worker in workers:
                    await self._ask([(lease, job) for lease, job in due if (job.queue, job._group) == worker])
            # The transport logs an outage, and the next second brings another attempt.
            elif not isinstance(error, Unavailable) or error.status == 404:
                self._resume_at |= dict.fromkeys(workers, monotonic() + _PAUSE)
                if error.status:
                    warn(self._transport.runtime, "handlers learn of a cancel only from renewals: %s", error)
            return
        for lease, job in (it for it, row in zip(due, rows, strict=True) if row.get("cancelled")):
            lease.revoke(job, is_cancelled=True)

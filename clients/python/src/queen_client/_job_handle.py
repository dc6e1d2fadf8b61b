"""A job by its ID: its state, its progress, its result and its cancellation."""

from dataclasses import dataclass
from typing import Any, Generic, Literal, cast, get_args

from ._core import Cores
from ._encoding import encode, name, route, seconds
from ._errors import Invalid, JobFailed, NotFound
from ._hints import has_decimal
from ._job_address import Enqueued, JobAddress
from ._job_reads import JobEntry, read_request, refusal_of
from ._kinds import JobKind, R
from ._round_trip import Declared
from ._transport import Request
from ._version import VersionCheck

JobState = Literal[
    "scheduled", "waiting", "running", "retrying", "held", "completed", "failed", "cancelled", "replaced", "unknown"
]


@dataclass(frozen=True, slots=True)
class Cancellation:
    """The groups that had completed a message when it was cancelled, and those that had it under a lease."""

    completed_by: list[str]
    held_by: list[str]

    @classmethod
    def _parse(cls, body: Any) -> "Cancellation":
        return cls(list(body["completedBy"]), list(body["heldBy"]))


class AsyncJobHandle(Generic[R]):
    """A job. Its `partition` is None until it has been found. A call without a `group` uses that of the kind.

    It is a `duplicate` if `enqueue` stored nothing, because the job existed.
    """

    def __init__(
        self, cores: Cores, kind: JobKind[Any, R] | None, address: JobAddress, duplicate: bool = False
    ) -> None:
        self._cores = cores
        self._kind = kind
        self._address = address
        self.queue = address.queue
        self.id = address.id
        self.duplicate = duplicate

    @property
    def partition(self) -> str | None:
        return self._address.partition

    async def state(self, group: str | None = None) -> JobState:
        """The job's state in a group. It is "unknown" if nothing is stored, or only other groups read its partition."""
        state = (await self._read(group)).get("state")
        return cast(JobState, state if state in get_args(JobState) else "unknown")

    async def progress(self, group: str | None = None) -> Any:
        """The JSON value that the group's handler has last reported. None if there is none, or the job has ended."""
        return (await self._read(group)).get("progress")

    async def result(self, group: str | None = None, *, timeout: float = 60) -> R:
        """Waits for what the group's handler returns. Raises `JobFailed`, `NoResult` or `NotFound`."""
        kind, group = self._kind, self._group(group)
        if kind and kind.result_ttl is None:
            raise Invalid(f"the kind {kind.name} stores no results: give it a result_ttl")
        declared = Declared((kind and kind.result) or Any, "result", f"invalid result of the job {self.id!r}")
        timeout = seconds("timeout", timeout, allow_zero=True)
        entry = await self._cores().job_waits.wait(self._address, group, timeout, has_decimal(declared.hint))
        if code := entry.get("code"):
            raise JobFailed(entry.get("error", "the job has no result"), code=code)
        return cast(R, declared.read(entry.get("result")))

    async def cancel(self) -> Cancellation | None:
        """Cancels the job for all groups, also while it is delayed or running. Returns None if there is none."""
        request = Request("POST", route("jobs", "cancel"), encode(self._address.name_fields()), Cancellation._parse)
        request.version_check = VersionCheck.ENQUEUE if self._address.kind else VersionCheck.STRICT
        try:
            return await self._cores().transport.call(request)
        except NotFound as error:
            # An attempt whose response was lost may have cancelled its timer, which leaves nothing to cancel.
            return Cancellation([], []) if error.may_have_taken_effect else None

    def _group(self, given: str | None) -> str:
        if given is not None:
            return name("group", given)
        if self._kind is None or self._kind.group is None:
            raise Invalid("the call needs a group: pass one, or use a JobKind that has `group`")
        return self._kind.group

    async def _read(self, group: str | None) -> JobEntry:
        """Empty for a job that is not found."""
        [entry] = await self._cores().transport.call(read_request([self._address.read_fields(self._group(group))]))
        if entry["status"] == 404:
            return {}
        if entry["status"] != 200:
            raise refusal_of(entry)
        self._address.learn(entry)
        return entry


def handle_by_id(cores: Cores, kind: JobKind[Any, R] | str, id: str, key: str | None) -> AsyncJobHandle[R]:
    if isinstance(kind, str):
        return AsyncJobHandle(cores, None, JobAddress(kind, None, id, key))
    return AsyncJobHandle(cores, kind, JobAddress(kind.queue, kind.name, id, key))


def handle_of(cores: Cores, kind: JobKind[Any, R], address: JobAddress, job: Enqueued) -> AsyncJobHandle[R]:
    return AsyncJobHandle(cores, kind, address.stored_as(job), job.is_duplicate)

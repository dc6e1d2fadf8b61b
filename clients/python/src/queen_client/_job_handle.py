"""A job by its ID: its state, its result and its cancellation."""

from dataclasses import dataclass
from time import monotonic
from typing import Any, Generic, Literal, cast, get_args

from ._calls import Calls, Cancellation
from ._encoding import encode, name, present, route, seconds, with_query
from ._errors import Invalid, JobFailed, NoResult, NotFound
from ._hints import has_decimal
from ._kinds import JobKind, R
from ._pushes import Pushed
from ._round_trip import Declared
from ._transport import Request

JobState = Literal["scheduled", "waiting", "running", "retrying", "held", "completed", "failed", "cancelled", "unknown"]

_FAILED = dict.fromkeys(("dead_letter", "dropped", "purged"), "failed")
# How often a caller that waits for a delayed job checks that it still exists.
_RESOLVE_INTERVAL = 1.0


@dataclass(repr=False, eq=False)
class AsyncJobHandle(Generic[R]):
    """A job. Its `partition` is None until it has been found."""

    _calls: Calls
    _kind: JobKind[Any, R] | str
    id: str
    _key: str | None
    partition: str | None = None
    # What `enqueue` has stored. Anything but a `Pushed` is a timer.
    _stored: object = None
    # Whether `enqueue` stored nothing, because the partition already had the job's ID.
    duplicate: bool = False

    @property
    def queue(self) -> str:
        return self._kind if isinstance(self._kind, str) else self._kind.queue

    async def state(self, group: str) -> JobState:
        """The job's state in a group. It is "unknown" if nothing is stored, or only other groups read its partition."""
        name("group", group)
        is_found = self.partition or await self._resolve()
        matches = await self._calls._find_job(self.queue, self.id, self.partition, group) if is_found else []
        if any(job.source == "timer" for job in matches):
            return "scheduled"
        # The newest comes first. The broker leaves out the replays for other groups.
        for job in matches:
            row = next((it for it in job.groups if it.name == group), None)
            if row is None and job.source == "message":
                if job.status == "cancelled":
                    return "cancelled"
                # A job that no group reads yet waits for the first one, which may have come since the lookup.
                for_all = await self._calls._find_job(self.queue, self.id, self.partition)
                readers = {it.name for each in for_all for it in each.groups}
                return "unknown" if readers and group not in readers else "waiting"
            if row and row.skip_reason != "other_group":
                state = _FAILED.get(row.status, row.status) if row.state == "ended" else row.state
                return cast(JobState, state if state in get_args(JobState) else "unknown")
        return "unknown"

    async def result(self, group: str, *, timeout: float = 60) -> R:
        """Waits for what the group's handler returns. Raises `JobFailed`, `NoResult` or `NotFound`."""
        kind = None if isinstance(self._kind, str) else self._kind
        if kind and kind.result_ttl is None:
            raise Invalid(f"the kind {kind.name} stores no results: give it a result_ttl")
        declared = Declared((kind and kind.result) or Any, "result", f"invalid result of the job {self.id!r}")
        end = monotonic() + seconds("timeout", timeout, allow_zero=True)
        return cast(R, declared.read(await self._wait(name("group", group), end, has_decimal(declared.hint))))

    async def cancel(self) -> Cancellation | None:
        """Cancels the job for all groups, also while it is delayed or running. Returns None if there is none."""
        request = Request("POST", route("jobs", "cancel"), encode(self._address()), Cancellation._parse)
        try:
            return await self._calls._transport.call(request)
        except NotFound as error:
            # An attempt whose response was lost may have cancelled its timer, which leaves nothing.
            return Cancellation([], []) if error.may_have_taken_effect else None

    async def _wait(self, group: str, end: float, keeps_digits: bool) -> Any:
        while found := self._stored if isinstance(self._stored, Pushed) else await self._resolve(group):
            left = round(max(end - monotonic(), 0), 3)
            if isinstance(found, Pushed):
                if not (found.message_id or found is self._stored):
                    raise JobFailed("only the job's dead letter is stored")
                return await self._calls._result(found, group, left, keeps_digits=keeps_digits)
            self._stored = found
            try:
                return await self._calls._result(found, group, min(left, _RESOLVE_INTERVAL), keeps_digits=keeps_digits)
            except NoResult:
                if monotonic() >= end:
                    raise NoResult("no result in time: the job is delayed") from None
        if self._stored:
            raise JobFailed("the job was cancelled, or a debounce has replaced it", code="cancelled")
        raise NotFound(f"the queue {self.queue!r} has no job {self.id!r}", status=404, code="job_not_found")

    async def _resolve(self, group: str | None = None) -> Pushed | str | None:
        """The job's newest message that is not a replay for another group, or the ID that its message will have."""

        def parse(body: Any) -> Pushed | str:
            self.partition, message = body["partition"], str(body["messageId"] or "")
            pushed = Pushed(self.id, body["offset"], False, message, body["partition"], self.queue)
            return message if body["scheduled"] else pushed

        path = with_query(route("jobs", "resolve"), self._address() | present(consumerGroup=group))
        try:
            return await self._calls._transport.call(Request("GET", path, None, parse))
        except NotFound:
            return None

    def _address(self) -> dict[str, str]:
        key = None if self.partition or self._key is None else name("key", self._key)
        return present(queue=self.queue, transactionId=name("id", self.id), key=key, partition=self.partition)

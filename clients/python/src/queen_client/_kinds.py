"""Kinds of job: the definitions that producers and handlers share."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import KW_ONLY, dataclass
from datetime import datetime
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, Literal, NamedTuple, TypedDict, TypeVar, cast, get_args

from ._encoding import count, name, seconds
from ._errors import Invalid
from ._round_trip import Declared

if TYPE_CHECKING:
    import typing_extensions

    from ._job import Job

    R = typing_extensions.TypeVar("R", default=Any)
else:
    R = TypeVar("R")
P = TypeVar("P")

Priority = Literal["high", "normal", "low"]


class EnqueueOptions(TypedDict, total=False):
    delay: float | None
    at: datetime | None
    id: str | None
    headers: Mapping[str, str] | None


@dataclass(frozen=True)
class JobKind(Generic[P, R]):
    """A kind of job. `payload` and `result` are types, such as a dataclass, a TypedDict or a Pydantic model.

    `group` is the consumer group that handles it, for the calls that name none.
    Of a customer's jobs with one `unique` name, at most one runs, and only the newest waits. They have no `partition`.
    A job with a `debounce` name waits for `delay` seconds, and replaces the waiting one with that name. It runs
    at most `max_wait` seconds (10 delays) after the first. Results are kept for `result_ttl` seconds, or not at all.
    `enqueue` refuses a payload that its JSON would change. A result of which that is true makes a dead letter.
    A `validator` replaces the check of the type: it builds the payload from its JSON value, or raises an error.

    The broker enqueues a job of the kind `on_failure`, with the same payload, for each dead letter of this kind.
    A job that has not started `expiry` seconds after it became ready is a dead letter. Both need a `group`.
    `priority` chooses among a customer's unordered jobs. `time_limit` replaces that of the worker.
    """

    name: str
    payload: type[P]
    _: KW_ONLY
    queue: str
    group: str | None = None
    result: type[R] | None = None
    result_ttl: int | None = None
    key: Callable[[P], str] | None = None
    partition: Callable[[P], str] | None = None
    id: Callable[[P], str] | None = None
    unique: Callable[[P], str] | None = None
    debounce: Callable[[P], str] | None = None
    delay: float | None = None
    max_wait: float | None = None
    validator: Callable[[Any], P] | None = None
    on_failure: "JobKind[P, Any] | None" = None
    expiry: float | None = None
    priority: Priority = "normal"
    time_limit: float | None = None

    def __post_init__(self) -> None:
        name("the kind's name", self.name)
        count("result_ttl", 1 if self.result_ttl is None else self.result_ttl)
        if self.group is not None:
            name("the kind's group", self.group)
        if self.debounce:
            seconds("the delay of a debounce", cast(float, self.delay), allow_zero=True)
        elif self.delay is not None or self.max_wait is not None:
            raise Invalid("delay and max_wait need debounce: to delay one job, pass delay to enqueue")
        if self.time_limit is not None:
            seconds("time_limit", self.time_limit)
        if self.expiry is not None:
            seconds("expiry", self.expiry)
        self._check_priority()
        self._check_failures()

    def handle(self, handler: Callable[[P, "Job"], R | Awaitable[R]]) -> "KindHandler":
        """Pairs the kind with a function of the payload and the job, for `worker_for`."""
        return KindHandler(self, handler)

    def _check_priority(self) -> None:
        if self.priority not in get_args(Priority):
            raise Invalid(f'priority must be "high", "normal" or "low", not {self.priority!r}')
        if self.priority != "normal" and self.partition:
            raise Invalid(f"the kind {self.name} has a partition, whose jobs run in order, so it can have no priority")

    def _check_failures(self) -> None:
        other = self.on_failure
        if self.group is None and (other is not None or self.expiry is not None):
            raise Invalid(f"the kind {self.name} names no group, which on_failure and expiry need: give it `group`")
        if other is None:
            return
        if not isinstance(other, JobKind):
            raise Invalid(f"on_failure must be a JobKind, not {other!r}")
        if (other.queue, other.group) != (self.queue, self.group):
            place = f"the queue {self.queue!r} and the group {self.group!r}"
            raise Invalid(f"the failure kind {other.name} must have {place}, as {self.name} has")

    def _read(self, data: object) -> Any:
        return self._payload.read(data)

    @cached_property
    def _payload(self) -> Declared:
        return Declared(self.payload, "payload", f"invalid payload for {self.name}", self.validator)


class KindHandler(NamedTuple):
    kind: JobKind[Any, Any]
    function: Callable[[Any, "Job"], object]

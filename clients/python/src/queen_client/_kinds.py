"""Kinds of job: the definitions that producers and handlers share."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import KW_ONLY, dataclass
from datetime import datetime
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypedDict, TypeVar, cast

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

    def __post_init__(self) -> None:
        name("the kind's name", self.name)
        count("result_ttl", 1 if self.result_ttl is None else self.result_ttl)
        if self.group is not None:
            name("the kind's group", self.group)
        if self.debounce:
            seconds("the delay of a debounce", cast(float, self.delay), allow_zero=True)
        elif self.delay is not None or self.max_wait is not None:
            raise Invalid("delay and max_wait need debounce: to delay one job, pass delay to enqueue")

    def handle(self, handler: Callable[[P, "Job"], R | Awaitable[R]]) -> "KindHandler":
        """Pairs the kind with a function of the payload and the job, for `worker_for`."""
        return KindHandler(self, handler)

    def _read(self, data: object) -> Any:
        return self._payload.read(data)

    @cached_property
    def _payload(self) -> Declared:
        return Declared(self.payload, "payload", f"invalid payload for {self.name}", self.validator)


class KindHandler(NamedTuple):
    kind: JobKind[Any, Any]
    function: Callable[[Any, "Job"], object]

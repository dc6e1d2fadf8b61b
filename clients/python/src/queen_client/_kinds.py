"""Kinds of job: the definitions that producers and handlers share."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import KW_ONLY, dataclass
from datetime import datetime
from functools import cached_property
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypedDict, TypeVar

from ._encoding import count, name, present, seconds
from ._errors import Invalid
from ._message import KEY_PARTITIONS, Encoded, Hooks, chosen_id, spread_partition
from ._pushes import Pushed
from ._round_trip import Declared

if TYPE_CHECKING:
    import typing_extensions

    from ._job import Job

    R = typing_extensions.TypeVar("R", default=Any)
else:
    R = TypeVar("R")
P = TypeVar("P")

_MAX_WAIT_DELAYS = 10


class EnqueueOptions(TypedDict, total=False):
    delay: float | None
    at: datetime | None
    id: str | None
    headers: Mapping[str, str] | None


@dataclass(frozen=True)
class JobKind(Generic[P, R]):
    """A kind of job. `payload` and `result` are types, such as a dataclass, a TypedDict or a Pydantic model.

    A job with a `debounce` name waits for `delay` seconds, and replaces the waiting one with that name. It runs
    at most `max_wait` seconds (10 delays) after the first. Results are kept for `result_ttl` seconds, or not at all.
    `enqueue` refuses a payload that its JSON would change. A result of which that is true makes a dead letter.
    A `validator` replaces the check of the type: it builds the payload from its JSON value, or raises an error.
    """

    name: str
    payload: type[P]
    _: KW_ONLY
    queue: str
    result: type[R] | None = None
    result_ttl: int | None = None
    key: Callable[[P], str] | None = None
    partition: Callable[[P], str] | None = None
    id: Callable[[P], str] | None = None
    debounce: Callable[[P], str] | None = None
    delay: float | None = None
    max_wait: float | None = None
    validator: Callable[[Any], P] | None = None

    def __post_init__(self) -> None:
        name("the kind's name", self.name)
        count("result_ttl", 1 if self.result_ttl is None else self.result_ttl)
        if self.debounce:
            seconds("the delay of a debounce", self.delay or 0)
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


class Draft:
    """A valid job that is about to be enqueued. Only its partition still depends on the queue's separator."""

    def __init__(self, hooks: Hooks, kind: JobKind[Any, Any], data: object, options: EnqueueOptions) -> None:
        if options and (unknown := options.keys() - EnqueueOptions.__optional_keys__):
            raise Invalid(f"unknown option {unknown.pop()!r}: use delay, at, id or headers")
        # What is pushed. Middleware gets the application's own object, and may convert one that has no declared type.
        self.data = payload = data
        if not hooks.middleware or kind.validator or kind.payload not in (Any, object):
            json, payload = kind._payload.encode(hooks, data)
            self.data = data if hooks.middleware else Encoded(json)
        given = options.get("id")
        self.queue = name("queue", kind.queue)
        self.id = spread_by = chosen_id(name("the job's ID", kind.id(payload)) if given is None and kind.id else given)
        self._is_id_generated = given is None and kind.id is None
        self.key = name("the job's key", kind.key(payload)) if kind.key else None
        self.headers = {**(options.get("headers") or {}), "kind": kind.name}
        # The further arguments of `push_later`, if the job waits.
        self.later = present(delay=options.get("delay"), at=options.get("at")) if options else {}
        if kind.debounce:
            # Two kinds in one queue must not replace each other's jobs.
            spread_by = self.later["debounce"] = f"{kind.name}:{name('the debounce name', kind.debounce(payload))}"
            delay = self.later.setdefault("delay", kind.delay)
            self.later["max_wait"] = kind.max_wait or _MAX_WAIT_DELAYS * delay or None
        if kind.partition:
            self._name = name("the job's partition", kind.partition(payload))
        else:
            self._name = spread_partition(spread_by, None, KEY_PARTITIONS if self.key else None)
        self.usual_partition = f"{self.key}/{self._name}" if self.key else self._name

    def arguments(self, partition: str) -> dict[str, Any]:
        return {"partition": partition, "transaction_id": self.id, "headers": self.headers, **self.later}

    def is_duplicate(self, stored: object) -> bool:
        """Only a repetition of the same call can have stored a generated ID."""
        return isinstance(stored, Pushed) and stored.duplicate and not self._is_id_generated

    def partition(self, separator: str | None) -> str:
        if self.key is None:
            return self._name
        if separator is None:
            advice = f"set one with `queen limits set {self.queue} --separator /`"
            raise Invalid(f"the job has a key, but the queue {self.queue!r} has no separator: {advice}")
        if (self.key + separator).index(separator) < len(self.key):
            raise Invalid(f"invalid key {self.key!r}: it cannot contain {separator!r}, which ends a key")
        return f"{self.key}{separator}{self._name}"

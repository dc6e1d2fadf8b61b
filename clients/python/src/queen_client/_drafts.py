"""A job on its way to the broker, which names its partition and its timer (rule D1)."""

import re
from typing import Any, NamedTuple

from . import _tracing
from ._encoding import due, milliseconds, name, present
from ._errors import Invalid
from ._job_address import JobAddress
from ._kinds import EnqueueOptions, JobKind
from ._message import Encoded, Hooks, Message, new_id

_SPREAD = re.compile(r"(.*/)?spread-[0-9]+", re.DOTALL)
_KEPT_FOR_A_NAME = re.compile(r".*spread-(one|schedule|schedule-high|schedule-low)-[0-9a-f]{32}", re.DOTALL)


class Schedule(NamedTuple):
    name: str
    cron: str
    timezone: str | None


def _partition(kind: JobKind[Any, Any], given: str) -> str:
    """Refuses the names that the broker gives to its own partitions (rule D1)."""
    if "spread-" in name("the job's partition", given):
        spread = _SPREAD.fullmatch(given)
        # From a kind without a key, `KEY/spread-N` asks for no order.
        if (spread and (kind.key or not spread[1])) or _KEPT_FOR_A_NAME.fullmatch(given):
            raise Invalid(
                f"the kind {kind.name} gives a partition whose name the broker keeps for itself, such as spread-1: "
                "add text to the end of the name, or remove the kind's partition if its jobs need no order"
            )
    return given


def _job_fields(
    kind: JobKind[Any, Any], payload: object, options: EnqueueOptions, schedule: Schedule | None
) -> dict[str, Any]:
    """All that a kind and a call say about a job, besides its payload."""
    fields: dict[str, Any] = {"queue": kind.queue, "kind": kind.name}
    if options.get("headers"):
        fields["headers"] = options["headers"]
    if kind.key:
        fields["key"] = name("the job's key", kind.key(payload))
    if kind.partition:
        fields["partition"] = _partition(kind, kind.partition(payload))
    if kind.unique:
        fields["unique"] = name("the unique name", kind.unique(payload))
    if kind.priority != "normal":
        fields["priority"] = kind.priority
    if kind.on_failure:
        fields |= {"onFailure": kind.on_failure.name, "consumerGroup": kind.group}
    if kind.expiry is not None:
        fields |= {"expiryMs": milliseconds("expiry", kind.expiry), "consumerGroup": kind.group}
    if schedule:
        return fields | present(schedule=name("name", schedule.name), cron=schedule.cron, timezone=schedule.timezone)
    if (given := options.get("id")) is not None:
        fields["transactionId"] = name("id", given)
    elif kind.id:
        fields["transactionId"] = name("the job's ID", kind.id(payload))
    delay, at = options.get("delay"), options.get("at")
    if kind.debounce:
        fields["debounce"] = name("the debounce name", kind.debounce(payload))
        if delay is None and at is None:
            delay = kind.delay
        if kind.max_wait is not None:
            fields["maxWaitMs"] = milliseconds("max_wait", kind.max_wait)
    return fields if delay is None and at is None else fields | due(delay, at)


class Draft:
    """A job with a valid payload. Middleware may change its `message`, whose partition is empty if it is unordered."""

    def __init__(
        self,
        hooks: Hooks,
        kind: JobKind[Any, Any],
        data: object,
        options: EnqueueOptions,
        schedule: Schedule | None = None,
    ) -> None:
        if options and (unknown := options.keys() - EnqueueOptions.__optional_keys__):
            raise Invalid(f"unknown option {unknown.pop()!r}: use delay, at, id or headers")
        # Middleware gets the application's own object, and may convert one that has no declared type.
        payload = data
        if not hooks.middleware or kind.validator or kind.payload not in (Any, object):
            json, payload = kind._payload.encode(hooks, data)
            data = data if hooks.middleware else Encoded(json)
        fields = self._fields = _job_fields(kind, payload, options, schedule)
        headers = {**fields.pop("headers", {}), "kind": kind.name}
        self.message = Message(kind.queue, data, fields.pop("partition", ""), headers)
        self.idempotency_key = new_id()
        self.id: str = fields.get("transactionId") or fields.get("schedule") or self.idempotency_key

    def fields(self) -> dict[str, Any]:
        """The job as middleware has left it, in the form of the HTTP API."""
        message = self.message
        fields = self._fields | {"queue": name("queue", message.queue), "payload": message.data}
        # The runs of a schedule are not in the caller's trace.
        headers = dict(message.headers if "schedule" in fields else _tracing.inject(message.headers))
        fields["kind"] = headers.pop("kind", fields["kind"])
        if headers:
            fields["headers"] = headers
        if message.partition:
            fields["partition"] = name("partition", message.partition)
        return fields

    def address(self, fields: dict[str, Any]) -> JobAddress:
        return JobAddress(fields["queue"], fields["kind"], self.id)


def replaced_name(fields: dict[str, Any]) -> str | None:
    """The name under which a job replaces an earlier one."""
    return fields.get("schedule") or fields.get("unique") or fields.get("debounce")

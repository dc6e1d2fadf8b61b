"""Declares the transport's own ephemeral queues, and warns of what other queues lack."""

from time import monotonic
from typing import Any

from .._encoding import route, with_query
from .._errors import Forbidden, NotFound, QueenError, Unavailable
from .._runtime import log, warn
from .._transport import Request, Transport
from ._broker import Broker
from ._envelope import KEY, ORDER, UNORDERED
from ._names import GROUP
from ._placement import declares_order

_EPHEMERAL_OPTIONS = {"ttlSeconds": 60, "policy": "dropOldest"}
# Tells a token that may not list the queues that they are declared.
_DECLARED = "declared"
_ADVICE = "see the `queen apply` file in Queen's Celery guide"


def declare_ephemeral(broker: Broker) -> list[str]:
    """Leaves a declared queue as it is. Returns the others."""
    rows = broker.control.request("GET", route("ephemeral", "queues"))["queues"]
    declared = {row["queue"] for row in rows if row["tier"] == "declared"}
    missing = [queue for queue in broker.names.ephemeral if queue not in declared]
    for queue in missing:
        body = {"queue": queue, "options": _EPHEMERAL_OPTIONS}
        broker.control.request("POST", route("ephemeral", "configure"), json=body, repeatable=True)
    broker.control.kv.put(broker.names.kv, _DECLARED, True, ttl=None)
    return missing


def check_ephemeral(broker: Broker) -> None:
    if not (broker.has_checked_ephemeral or broker.control.kv.get(broker.names.kv, _DECLARED)):
        try:
            declare_ephemeral(broker)
        except Forbidden:
            log.warning(
                "the queues for control commands and events are not declared, and will fill up: "
                "run `python -m queen_client.celery --namespace %s` once with an administrator's token",
                broker.names.kv,
            )
    broker.has_checked_ephemeral = True


class QueueCheck:
    """Reads a task queue's settings when a worker starts, and gives each warning once."""

    def __init__(self, broker: Broker, queue: str) -> None:
        self._queue = queue
        self._warned: set[str] = set()
        limits = _read(broker, f"the limits of the queue {queue!r}", route("limits", queue), consumerGroup=GROUP)
        per_key = (limits or {}).get("perKey") or {}
        self._note_limits(limits or {})
        self._interval = broker.settings.lease
        self._read_at = monotonic()
        self._may_read = limits is not None
        if limits is not None and per_key.get("separator") != "/":
            self._warn(f"lacks the separator '/', so limits and pauses do not apply to a queen_key: {_ADVICE}")
        if (options := _options(broker, queue)) is None:
            return
        if options.get("preset") != "recommended" and not options.get("maxDeliveries"):
            self._warn(f"lacks the recommended preset, so a task that kills its worker repeats forever: {_ADVICE}")
        if not _has_retention(options):
            self._warn(f"has no completed retention, so finished tasks stay on disk: {_ADVICE}")
        if options.get("dedupWindowSeconds") == 0:
            self._warn("has dedupWindowSeconds 0, so a task that is sent during a failover can be stored twice")

    def is_limited(self, partition: str) -> bool:
        """Whether a `maxInFlight` applies."""
        return self._limits_all or partition.partition("/")[0] in self._limited_keys

    async def refresh(self, transport: Transport) -> None:
        """Follows a renewal, because the limits cannot be read in the outage that needs them."""
        if monotonic() < self._read_at + self._interval:
            return
        self._read_at = monotonic()
        path = with_query(route("limits", self._queue), {"consumerGroup": GROUP})
        try:
            self._note_limits((await transport.send(Request("GET", path, None, dict), monotonic() + 2)).value)
        except NotFound:
            self._note_limits({})
        except QueenError as error:
            if self._may_read:
                self._may_read = isinstance(error, Unavailable)
                warn(transport.runtime, "cannot check the limits of the queue %r: %s", self._queue, error)

    def _note_limits(self, limits: dict[str, Any]) -> None:
        self._limits_all = bool(limits.get("maxInFlight") or (limits.get("perKey") or {}).get("maxInFlight"))
        self._limited_keys = {key for key, own in (limits.get("keys") or {}).items() if own.get("maxInFlight")}

    def check_task(self, task: Any, properties: dict[str, Any]) -> None:
        if declares_order(task) and ORDER not in properties and UNORDERED not in properties:
            self._warn(
                f"has a call of {task.name} that runs unordered, because its sender does not know the task's {ORDER}: "
                f"pass {ORDER} and any {KEY} to send_task, or import the task in the sender"
            )
        if (self._limits_all or self._limited_keys) and not task.acks_late and not task.name.startswith("celery."):
            self._warn(f"has maxInFlight, which does not limit the task {task.name}: set acks_late=True")

    def _warn(self, text: str) -> None:
        if text not in self._warned:
            self._warned.add(text)
            log.warning("the queue %r %s", self._queue, text)


def check_results(broker: Broker) -> None:
    options = _options(broker, broker.names.results)
    if options is not None and not (options.get("retentionEnabled") and options.get("retentionSeconds")):
        log.warning("the queue %r has no retention, so unread results stay on disk: %s", broker.names.results, _ADVICE)


def _has_retention(options: dict[str, Any]) -> bool:
    limit = options.get("completedRetentionSeconds") or options.get("retentionSeconds")
    return bool(options.get("consumedRetentionSeconds") or (options.get("retentionEnabled") and limit))


def _options(broker: Broker, queue: str) -> dict[str, Any] | None:
    found = _read(broker, f"the preset and retention of the queue {queue!r}", route("resources", "queues", queue))
    return None if found is None else found.get("options", {})


def _read(broker: Broker, subject: str, path: str, **query: str) -> dict[str, Any] | None:
    """Empty for a queue that does not exist yet, and None if the settings cannot be read."""
    try:
        return dict(broker.client.request("GET", path, query=query))
    except NotFound:
        return {}
    except QueenError as error:
        log.warning("cannot check %s: %s", subject, error)
        return None

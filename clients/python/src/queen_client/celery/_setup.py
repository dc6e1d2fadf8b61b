"""Declares the transport's own ephemeral queues, and warns of what other queues lack."""

from typing import Any

from .._encoding import route
from .._errors import Forbidden, NotFound, QueenError
from .._runtime import log
from ._broker import Broker
from ._names import GROUP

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
        scopes = [limits or {}, per_key, *((limits or {}).get("keys") or {}).values()]
        self._has_max_in_flight = any(scope.get("maxInFlight") for scope in scopes)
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

    def check_task(self, task: Any) -> None:
        if self._has_max_in_flight and not task.acks_late and not task.name.startswith("celery."):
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

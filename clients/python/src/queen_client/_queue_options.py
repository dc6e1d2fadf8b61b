"""Refuses the queue options that the broker would ignore (rule R13)."""

from collections.abc import Mapping

from ._encoding import route
from ._errors import Invalid, NotFound
from ._transport import Request, Transport

_NAMES = (
    "preset", "leaseTime", "retryLimit", "retryDelay", "retryBackoff", "retryDelayMax",
    "retryJitter", "maxDeliveries", "onRetriesExhausted", "deadLetterQueue",
    "dlqAfterMaxRetries", "dedupWindowSeconds", "delayedProcessing", "windowBuffer", "timeline",
    "declaredGroupsOnly", "unorderedSpread", "retentionEnabled", "retentionSeconds",
    "completedRetentionSeconds", "maxWaitTimeSeconds", "retentionBytes", "compaction",
    "compactionLagSeconds", "tombstoneRetentionSeconds", "retentionSinkHold",
    "retentionSinkHoldMaxSeconds", "consumedRetentionSeconds", "namespace", "task",
    "encryptionEnabled", "priority", "ttl", "maxSize", "minPopWaitTime", "maxQueueSize",
)  # fmt: skip
_RETENTIONS = ("retentionSeconds", "completedRetentionSeconds")


async def check(transport: Transport, queue: str, options: Mapping[str, object]) -> None:
    for option in options:
        if option not in _NAMES:
            raise Invalid(f"unknown queue option {option!r}: use one of {', '.join(_NAMES)}")
    retention = next((it for it in _RETENTIONS if _is_positive(options.get(it))), None)
    if retention is None or options.get("retentionEnabled") is not None:
        return
    # None resets the switch, and an omitted one keeps its value.
    if "retentionEnabled" in options or not await _has_retention(transport, queue):
        raise Invalid(f"{retention} has no effect without retentionEnabled: set that too")


def _is_positive(value: object) -> bool:
    return isinstance(value, int | float) and value > 0


async def _has_retention(transport: Transport, queue: str) -> bool:
    path = route("resources", "queues", queue)
    try:
        return await transport.call(Request("GET", path, None, lambda body: bool(body["options"]["retentionEnabled"])))
    except NotFound:
        return False

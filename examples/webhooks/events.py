"""The kinds of job, which the producer and the workers share."""

from dataclasses import dataclass, replace
from typing import Any

from queen_client import JobKind


@dataclass
class Event:
    endpoint: str
    id: str
    body: dict[str, Any]


webhook = JobKind(
    "webhook", Event, queue="webhooks", group="delivery", partition=lambda it: it.endpoint, id=lambda it: it.id
)
bulk_webhook = replace(webhook, queue="webhooks-bulk")

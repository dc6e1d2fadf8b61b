"""The names that the transport uses in the broker, and those by which it knows Celery's own."""

import re

GROUP = "celery"
_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class Names:
    def __init__(self, namespace: str) -> None:
        self.kv = namespace
        self.results = f"{namespace}.results"
        self.control = f"{namespace}.control"
        self.replies = f"{namespace}.replies"
        self.task_events = f"{namespace}.task-events"
        self.worker_events = f"{namespace}.worker-events"
        self.ephemeral = (self.control, self.replies, self.task_events, self.worker_events)

    def events(self, routing_key: str) -> str:
        """Every worker listens to `worker.#`, and must not have to read all tasks' events."""
        return self.worker_events if routing_key.startswith("worker.") else self.task_events

    def events_matching(self, pattern: str) -> list[str]:
        return [self.worker_events, self.task_events] if pattern.startswith(("#", "*")) else [self.events(pattern)]


def is_uuid(queue: str) -> bool:
    """The `rpc://` backend names its queue by the UUID of the calling thread."""
    return _UUID.fullmatch(queue) is not None


def is_reply_exchange(exchange: str) -> bool:
    return exchange.startswith("reply.") and exchange.endswith(".pidbox")


def is_control_exchange(exchange: str) -> bool:
    return exchange.endswith(".pidbox") and not is_reply_exchange(exchange)

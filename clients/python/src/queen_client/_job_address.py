"""What a handle tells the broker to find its job, and what an enqueue has returned."""

from dataclasses import dataclass
from typing import Any, Self

from ._encoding import name, present


@dataclass(frozen=True, slots=True)
class Enqueued:
    id: str
    partition: str
    message_id: str | None
    # Of a job that is a message.
    offset: int | None
    # Of a schedule.
    timer_key: str | None
    is_duplicate: bool

    @classmethod
    def parse(cls, result: Any) -> Self:
        if result["status"] not in ("stored", "duplicate"):
            raise ValueError("unknown status")
        return cls(
            id=result["transactionId"],
            partition=result["partition"],
            message_id=result.get("messageId"),
            offset=result.get("offset"),
            timer_key=result.get("timerKey"),
            is_duplicate=result["status"] == "duplicate",
        )


@dataclass(slots=True)
class JobAddress:
    """Without a `message_id`, it names the newest job that has the ID."""

    queue: str
    kind: str | None
    id: str
    key: str | None = None
    partition: str | None = None
    message_id: str | None = None
    offset: int | None = None

    def stored_as(self, job: Enqueued) -> "JobAddress":
        return JobAddress(self.queue, self.kind, job.id, None, job.partition, job.message_id, job.offset)

    def name_fields(self) -> dict[str, Any]:
        key = None if self.partition or self.key is None else name("key", self.key)
        fields = {"queue": name("queue", self.queue), "transactionId": name("id", self.id)}
        return fields | present(kind=self.kind, key=key, partition=self.partition, messageId=self.message_id)

    def read_fields(self, group: str) -> dict[str, Any]:
        return self.name_fields() | present(consumerGroup=group, offset=self.offset)

    def learn(self, entry: dict[str, Any]) -> None:
        """Keeps the partition that a read has found, which saves the next one a search."""
        self.partition = self.partition or entry.get("partition")

"""What the broker reports about a batch, and about the job that a failure job follows."""

from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, Self


@dataclass(frozen=True, slots=True, kw_only=True)
class BatchCounts:
    """The parts of a batch, each counted by its first ending.

    `reason` says why the batch has finished, and is "cancelled" from a cancel on. A finishing job gets no `deadline`.
    """

    total: int = 0
    pending: int = 0
    completed: int = 0
    failed: int = 0
    cancelled: int = 0
    state: Literal["open", "sealed", "finished"] = "finished"
    reason: Literal["done", "deadline", "cancelled"] | None = "done"
    deadline: datetime | None = field(default=None, compare=False)

    @classmethod
    def _parse(cls, batch: Any) -> Self:
        return cls(
            total=batch["total"],
            pending=batch["pending"],
            completed=batch["completed"],
            failed=batch["failed"],
            cancelled=batch["cancelled"],
            state=batch.get("state", "finished"),
            reason=batch.get("reason"),
            deadline=datetime.fromisoformat(batch["deadline"]) if batch.get("deadline") else None,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Failure:
    """The final failure of a job of this `kind`. If it has `expired`, it did not start in time."""

    kind: str
    error: str
    expired: bool = False
    dead_letter_id: str = ""

    @classmethod
    def _parse(cls, failure: Any) -> Self:
        return cls(
            kind=failure["kind"],
            error=failure["error"],
            expired=failure["expired"],
            dead_letter_id=failure["deadLetterId"],
        )

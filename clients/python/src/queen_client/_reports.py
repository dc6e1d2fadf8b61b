"""What the broker reports about a job (rule J1)."""

from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ._endings import BatchCounts


@dataclass(frozen=True, slots=True, kw_only=True)
class LastError:
    """The most recent error of a job in one group."""

    error: str
    attempt: int | None
    at: datetime | None


@dataclass(frozen=True, slots=True, kw_only=True)
class BlockingJob:
    """A job for which another one waits."""

    transaction_id: str
    partition: str
    offset: int
    last_error: LastError | None


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupReport:
    """A job's state in one consumer group. A field is None if it does not apply or is unknown.

    `state` is "scheduled", "waiting", "running", "retrying", "held" or "ended", and `status` says
    how it ended. `until` is the due time, the time of the retry or the end of the lease.
    """

    name: str
    state: str
    status: str
    explanation: str
    skip_reason: str | None
    reason: str | None
    ahead: int | None
    until: datetime | None
    worker: str | None
    failures: int | None
    retry_count: int | None
    deliveries: int | None
    key_delays: int | None
    last_error: LastError | None
    dead_letter_id: str | None
    retry_limit: int | None = None
    blocked_by: BlockingJob | None = None
    progress: Any = None


@dataclass(frozen=True, slots=True, kw_only=True)
class JobEvent:
    """An entry of a timeline, which `text` describes. Only a trace has `event_type` and `data`.

    `after` is "cancellation" or "removal" if the delivery ended after that.
    """

    type: str
    text: str
    at: datetime | None
    group: str | None
    worker: str | None
    attempt: int | None
    offset: int | None
    error: str | None
    retry_at: datetime | None
    missing: int | None
    event_type: str | None
    data: Any
    after: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class JobReport:
    """One match of a lookup. `source` is "message", "timer", "dead_letter" or "history".

    The `timeline` has the oldest entry first. After a replay, it continues in the copy.
    A part and a finishing job have the counts of their `batch`.
    """

    queue: str
    partition: str
    transaction_id: str
    source: str
    status: str
    explanation: str
    warning: str | None
    offset: int | None
    created_at: datetime | None
    scheduled_for: datetime | None
    timer_key: str | None
    groups: list[GroupReport]
    timeline: list[JobEvent]
    timeline_enabled: bool
    kind: str | None = None
    batch: BatchCounts | None = None


def parse_step(body: Any) -> tuple[list[JobReport], str | None]:
    """Returns the matches of one request, and the cursor of the next."""
    return [_job(row) for row in body["jobs"]], body["nextCursor"]


def _job(row: Any) -> JobReport:
    return JobReport(
        queue=row["queue"],
        partition=row["partition"],
        transaction_id=row["transactionId"],
        source=row["source"],
        status=row["status"],
        explanation=row["explanation"],
        warning=row.get("warning"),
        offset=row.get("offset"),
        created_at=_time(row.get("createdAt")),
        scheduled_for=_time(row.get("scheduledFor")),
        timer_key=row.get("timerKey"),
        groups=[_group(it) for it in row["groups"]],
        timeline=[_event(it) for it in row["timeline"]],
        timeline_enabled=row["timelineEnabled"],
        kind=row.get("kind"),
        batch=BatchCounts._parse(row["batch"]) if row.get("batch") else None,
    )


def _group(row: Any) -> GroupReport:
    return GroupReport(
        name=row["name"],
        state=row["state"],
        status=row["status"],
        explanation=row["explanation"],
        skip_reason=row.get("skipReason"),
        reason=row.get("reason"),
        ahead=row.get("ahead"),
        until=_time(row.get("until")),
        worker=row.get("worker"),
        failures=row.get("failures"),
        retry_count=row.get("retryCount"),
        deliveries=row.get("deliveries"),
        key_delays=row.get("keyDelays"),
        last_error=_error(row.get("lastError")),
        dead_letter_id=row.get("deadLetterId"),
        retry_limit=row.get("retryLimit"),
        blocked_by=_blocker(row.get("blockedBy")),
        progress=(row.get("progress") or {}).get("value"),
    )


def _error(row: Any) -> LastError | None:
    if row is None:
        return None
    return LastError(error=row["error"], attempt=row.get("attempt"), at=_time(row.get("at")))


def _blocker(row: Any) -> BlockingJob | None:
    if row is None:
        return None
    return BlockingJob(
        transaction_id=row["transactionId"],
        partition=row["partition"],
        offset=row["offset"],
        last_error=_error(row.get("lastError")),
    )


def _event(row: Any) -> JobEvent:
    return JobEvent(
        type=row["type"],
        text=row["text"],
        at=_time(row.get("at")),
        group=row.get("consumerGroup"),
        worker=row.get("worker"),
        attempt=row.get("attempt"),
        offset=row.get("offset"),
        error=row.get("error"),
        retry_at=_time(row.get("retryAt")),
        missing=row.get("missing"),
        event_type=row.get("eventType"),
        data=row.get("data"),
        after=row.get("after"),
    )


def _time(text: str | None) -> datetime | None:
    return None if text is None else datetime.fromisoformat(text)

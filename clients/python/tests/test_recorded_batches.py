"""Batches and the options of kinds, as far as they need no broker."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from queen_client import BatchCounts, Invalid, JobKind, NotFound
from queen_client.testing import AsyncRecordingClient, RecordingClient, make_job, writes_of

done = JobKind("done", str, queue="q", key=lambda it: it)
failed = JobKind("failed", int, queue="q", group="g", priority="high")
part = JobKind("part", int, queue="q", group="g", id=str, on_failure=failed, expiry=1.5, priority="low")


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"group": None, "expiry": None}, "names no group"),
        ({"group": None, "on_failure": None}, "names no group"),
        ({"group": "other"}, "the failure kind failed must have"),
        ({"queue": "other"}, "the failure kind failed must have"),
        ({"on_failure": "failed"}, "must be a JobKind"),
        ({"partition": str}, "no priority"),
        ({"priority": "urgent"}, "priority must be"),
        ({"expiry": 0}, "expiry must be"),
        ({"time_limit": -1}, "time_limit must be"),
    ],
)
def test_an_invalid_kind(options, message):
    with pytest.raises(Invalid, match=message):
        replace(part, **options)


@pytest.mark.parametrize(
    ("kind", "options", "message"),
    [
        (failed, {}, "a part needs an ID"),
        (replace(failed, group=None), {"id": "a"}, "names no group"),
        (replace(part, unique=str), {}, "unique or debounced"),
        (part, {"delay": 1}, "unknown option 'delay'"),
    ],
)
def test_an_invalid_part_leaves_the_batch_open(kind, options, message):
    client = RecordingClient()
    with pytest.raises(Invalid, match=message), client.batch(done, "acme", id="b") as batch:
        batch.enqueue(kind, 1, **options)
    assert batch.counts() == BatchCounts(state="open", reason=None)


def test_a_batch_needs_an_id_and_its_block():
    client = RecordingClient()
    with pytest.raises(Invalid, match="a batch needs an ID"):
        client.batch(done, "acme")
    batch = client.batch(done, "acme", id="b")
    with pytest.raises(Invalid, match="only inside"):
        batch.enqueue(part, 1)
    with batch:
        assert not batch.duplicate
    with pytest.raises(Invalid, match="only inside"):
        batch.enqueue(part, 1)
    with pytest.raises(Invalid, match="only once"), batch:
        pytest.fail("the block was entered")
    assert batch.counts() == BatchCounts(state="finished", reason="done")


@pytest.mark.anyio
async def test_a_recorded_batch():
    client = AsyncRecordingClient()
    for numbers in [1, 2, 1], [3]:
        async with client.batch(done, "acme", id="b", deadline=60) as batch:
            for n in numbers:
                await batch.enqueue(part, n)
    [recorded] = client.batches
    assert batch.duplicate and (recorded.job.id, recorded.job.key, recorded.deadline) == ("b", "acme", 60)
    assert recorded.parts == client.enqueued
    assert [(it.id, it.part_of, it.priority, it.expiry, it.on_failure) for it in recorded.parts] == [
        (id, "b", "low", 1.5, "failed") for id in "12"
    ]
    recorded.failed = 1
    assert await batch.counts() == BatchCounts(total=2, pending=1, failed=1, state="sealed", reason=None)
    assert await batch.cancel() == BatchCounts(total=2, failed=1, cancelled=1, reason="cancelled")
    assert ([it async for it in batch.dead_letters()], await batch.replay()) == ([], 0)
    with pytest.raises(NotFound):
        await client.batch_of(done, "b", key="other").counts()


def test_the_batches_of_a_handler():
    job = make_job(1)
    with job.open_batch(done, "acme", id="whole") as batch:
        batch.enqueue(part, 1)
        job.checkpoint(1)
        batch.enqueue(part, 2)
    with pytest.raises(KeyError), job.open_batch(done, "acme", id="broken") as batch:
        batch.enqueue(part, 3)
        raise KeyError
    with pytest.raises(Invalid, match="only inside"):
        batch.enqueue(part, 4)
    batches = [(it.job.id, [part.payload for part in it.parts], it.sealed) for it in writes_of(job).batches]
    assert batches == [("whole", [1, 2], True), ("broken", [3], False)]


def test_only_a_part_adds_parts():
    with pytest.raises(Invalid, match="not a part of a batch"):
        make_job(1).add_part(part, 2)
    job = make_job(1, part_of="b", enqueued_at=datetime(2026, 1, 31, tzinfo=UTC))
    job.add_part(failed, 2)
    job.enqueue(failed, 3)
    assert [it.part_of for it in writes_of(job).jobs] == ["b", None]
    assert job.enqueued_at == datetime(2026, 1, 31, tzinfo=UTC)

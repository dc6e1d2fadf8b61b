"""Batches, failure jobs and expiry, with both clients."""

import asyncio
from dataclasses import asdict, replace
from datetime import UTC, datetime, timedelta

import pytest
from conftest import answer, drop_response, until, working

from queen_client import BatchCounts, Conflict, DeadLetter, Full, JobKind, NotFound

pytestmark = pytest.mark.anyio


@pytest.fixture
def part(queue):
    return JobKind("part", object, queue=queue, group="g", key=lambda _: "acme")


@pytest.fixture
def done(part):
    return replace(part, name="done", result_ttl=600)


def report(_, job):
    return asdict(job.batch)


async def outcome(handle):
    return BatchCounts(**await handle.result())


def parts_sent(proxy):
    return [len(it.json["batch"]["parts"]) for it in proxy.requests("jobs/batch") if "batch" in it.json]


async def test_the_parts_of_two_queues_are_counted_listed_and_replayed(connect, part, done):
    def handle(n, job):
        runs.append(n)
        if n % 2 and runs.count(n) == 1:
            raise DeadLetter("odd")

    client, runs, other = connect(), [], replace(part, name="other", queue=f"{part.queue}-other")
    await client.enqueue(part, 9)
    async with client.batch(done, 0, id="b") as batch:
        for n, kind in enumerate([part, part, other, other]):
            await batch.enqueue(kind, n, id=str(n))
    assert await batch.job.state() == "scheduled"
    [found] = await client.find_job(part.queue, "1")
    assert found.batch == BatchCounts(total=4, pending=4, state="sealed", reason=None)
    handle_of = client.batch_of(done, "b", key="acme")
    async with working(client.worker_for([part.handle(handle), other.handle(handle), done.handle(report)])):
        assert await outcome(batch.job) == BatchCounts(total=4, completed=2, failed=2)
        assert sorted([it.data async for it in handle_of.dead_letters()]) == [1, 3]
        assert await handle_of.replay() == 2
        await until(lambda: sorted(runs) == [0, 1, 1, 2, 3, 3, 9])
    assert await handle_of.counts() == BatchCounts(total=4, completed=2, failed=2)
    with pytest.raises(NotFound):
        await client.batch_of(done, "missing", key="acme").counts()


async def test_concurrent_parts_fill_requests_by_count_and_by_size(connect, proxy, part, done):
    async with connect(proxy.url).batch(done, 0, id="b") as batch:

        async def add(first):
            for n in range(first, 1001, 4):
                await batch.enqueue(part, n, id=str(n))

        await asyncio.gather(*map(add, range(4)))
        await batch.flush()
        for name in "abc":
            await batch.enqueue(part, "x" * 400_000, id=name)
    assert parts_sent(proxy) == [0, 500, 500, 1, 2, 1]
    assert (await batch.counts()).total == 1004


async def test_a_repeated_seal_is_no_duplicate_but_another_run_is(connect, proxy, part, done):
    client = connect(proxy.url)
    async with client.batch(done, 0, id="b") as first:
        await first.enqueue(part, 1, id="1")
        proxy.once("jobs/batch", drop_response)
    async with client.batch(done, 0, id="b") as second:
        await second.enqueue(part, 2, id="2")
    assert (first.duplicate, second.duplicate, parts_sent(proxy)) == (False, True, [0, 1, 1, 0])


async def test_a_refused_request_loses_no_part(connect, proxy, part, done):
    async with connect(proxy.url).batch(done, 0, id="b") as batch:
        await batch.enqueue(part, 1, id="1")
        proxy.once("jobs/batch", answer(429, {"error": "full", "code": "backlog_full"}))
        with pytest.raises(Full):
            await batch.flush()
    assert await batch.counts() == BatchCounts(total=1, pending=1, state="sealed", reason=None)


async def test_a_batch_that_another_producer_seals(connect, admin, part, done):
    async with connect().batch(done, 0, id="b") as batch:
        async with admin.batch(done, 0, id="b") as other:
            await other.enqueue(part, 1, id="1")
        await batch.enqueue(part, 2, id="2")
    assert batch.duplicate and (await batch.counts()).total == 1


@pytest.mark.parametrize("reason", ["cancelled", "deadline"])
async def test_a_batch_that_ends_before_its_seal(connect, done, reason):
    client = connect()
    with pytest.raises(Conflict, match=reason) as raised:
        async with client.batch(done, 0, id="b", deadline=0.2 if reason == "deadline" else None) as batch:
            if reason == "cancelled":
                await batch.cancel()
            async with working(client.worker_for([done.handle(report)])):
                assert await outcome(batch.job) == BatchCounts(reason=reason)
    assert raised.value.code == "batch_ended"


async def test_a_removed_batch_is_not_opened_again(connect, admin, done):
    with pytest.raises(Conflict, match="it was removed"):
        async with connect().batch(done, 0, id="b"):
            await admin.request("DELETE", f"/api/v1/resources/queues/{done.queue}")


async def test_a_handler_builds_a_batch_whose_parts_add_more(connect, proxy, kind, part, done):
    def steps(job):
        with job.open_batch(done, 0, id="b") as batch:
            for n in range(3):
                batch.enqueue(part, n, id=str(n))
                if n == 1:
                    yield n

    def split_in_thread(_, job):
        for step in steps(job):
            job.checkpoint(step)

    async def split_in_task(_, job):
        for step in steps(job):
            await job.checkpoint_async(step)

    def handle(n, job):
        if n == 0:
            job.add_part(part, "a part")
            job.enqueue(part, "no part")

    client, split = connect(proxy.url), replace(done, name="split")
    handlers = [split.handle(split_in_thread if kind == "sync" else split_in_task), part.handle(handle)]
    job = await client.enqueue(split, 0)
    async with working(client.worker_for([*handlers, done.handle(report)])):
        await job.result()
        assert await outcome(client.job(done, "b", key="acme")) == BatchCounts(total=4, completed=4)
    assert sum(it.body.count(b'"seal":') for it in proxy.requests("transaction")) == 2


async def test_an_expired_job_has_a_failure_job(connect, admin, part):
    client, jobs, failed = connect(), [], replace(part, name="failed")
    expiring = replace(part, on_failure=failed, expiry=0.001)
    await admin.configure(part.queue, {"preset": "jobs"})
    await admin.pause_key(part.queue, "acme")
    await client.enqueue(expiring, 7, id="late", headers={"source": "web"})
    await asyncio.sleep(10 * expiring.expiry)
    await admin.resume_key(part.queue, "acme")
    async with working(client.worker_for([it.handle(lambda _, job: jobs.append(job)) for it in (expiring, failed)])):
        await until(lambda: jobs)
    [job], [letter] = jobs, await admin.dead_letters.list(part.queue)
    assert (job.data, job.transaction_id, job.headers) == (7, "late", {"kind": "failed", "source": "web"})
    assert asdict(job.failure) == {"kind": "part", "error": "expired", "expired": True, "dead_letter_id": letter.id}


async def test_a_delayed_job_has_the_time_of_its_enqueue(connect, part):
    client, jobs, before = connect(), [], datetime.now(UTC) - timedelta(milliseconds=1)
    for delay in None, 0.3:
        await client.enqueue(part, 1, delay=delay)
    after = datetime.now(UTC)
    async with working(client.worker_for([part.handle(lambda _, job: jobs.append(job))])):
        await until(lambda: len(jobs) == 2)
    assert all(before <= job.enqueued_at <= after for job in jobs)

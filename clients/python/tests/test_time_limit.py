"""Rule W13, without the runner."""

import asyncio

import pytest
from conftest import PATIENCE, consume, dead_letters, logged, working

from queen_client import Invalid, JobKind

pytestmark = pytest.mark.anyio


def obey(job):
    job.cancelled.wait(PATIENCE)
    job.raise_if_cancelled()


async def obey_async(job):
    await asyncio.Event().wait()


async def test_a_job_over_its_limit_fails_without_its_writes(connect, kind, queue):
    def act(job):
        job.put("test", queue, 1, ttl=600)
        return obey(job) if kind == "sync" else obey_async(job)

    client = connect()
    await client.configure(queue, {"retryLimit": 1})
    await client.push(queue, 1)
    assert [job.attempt for job in await consume(client, queue, 2, act, time_limit=0.1)] == [1, 2]
    [letter] = await client.dead_letters.list(queue)
    assert letter.error == "TimeLimitExceeded: the job has run for more than 0.1 s"
    assert await client.kv.get("test", queue) is None


async def test_the_limit_of_a_kind_replaces_that_of_the_worker(connect, kind, queue, caplog):
    def hang(_, job):
        return obey(job) if kind == "sync" else obey_async(job)

    client = connect()
    await client.configure(queue, {"preset": "jobs", "retryLimit": 0})
    limits = {"shorter": 0.1, "usual": None, "longer": 0.6}
    kinds = [JobKind(name, int, queue=queue, group="g", time_limit=limit) for name, limit in limits.items()]
    for it in kinds:
        await client.enqueue(it, 1, id="a")
    async with working(client.worker_for([it.handle(hang) for it in kinds], time_limit=0.3, concurrency=3)):
        letters = await dead_letters(client, queue, 3)
    assert {it.kind: it.error.split()[-2] for it in letters} == {"shorter": "0.1", "usual": "0.3", "longer": "0.6"}
    assert any(it.startswith(f"<Job shorter 'a' of {queue!r}, attempt 1>") for it in logged(caplog))


@pytest.mark.parametrize("limit", [0, -1, "5", float("nan")])
async def test_an_invalid_limit(admin, queue, limit):
    with pytest.raises(Invalid, match="time_limit"):
        admin.worker(queue, "g", obey_async, time_limit=limit)

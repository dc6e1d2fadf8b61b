"""Rule W13, without the runner."""

import asyncio
import threading

import pytest
from conftest import PATIENCE, consume, dead_letters, until, working

from queen_client import Invalid

pytestmark = pytest.mark.anyio


def obey(job):
    job.cancelled.wait(PATIENCE)
    job.raise_if_cancelled()


async def obey_async(job):
    await asyncio.Event().wait()


def finish(job):
    job.cancelled.wait(PATIENCE)


async def finish_async(job):
    try:
        await asyncio.Event().wait()
    except asyncio.CancelledError:
        return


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


async def test_a_handler_that_ignores_its_limit_loses_its_message_and_its_slot(connect, kind, queue, caplog):
    go, started, ended = threading.Event(), [], []

    def ignore(job):
        started.append(job.data)
        go.wait(PATIENCE)
        ended.append(job.data)

    async def ignore_async(job):
        started.append(job.data)
        await finish_async(job)
        await until(go.is_set)
        ended.append(job.data)

    client = connect()
    await client.configure(queue, {"retryLimit": 0})
    for n in range(2):
        await client.push(queue, n)
    async with working(client.worker(queue, "g", ignore if kind == "sync" else ignore_async, time_limit=0.1)):
        try:
            letters = await dead_letters(client, queue, 2)
            assert (started, ended) == ([0, 1], [])
        finally:
            go.set()
        await until(lambda: len(ended) == 2)
    assert all(letter.error.startswith("TimeLimitExceeded") for letter in letters)
    assert "is left running" in caplog.text


async def test_a_cancelled_handler_that_returns_fails_too(connect, kind, queue):
    client = connect()
    await client.configure(queue, {"retryLimit": 0})
    await client.push(queue, 1)
    [job] = await consume(client, queue, 1, finish if kind == "sync" else finish_async, time_limit=1)
    assert job.cancelled.is_set()
    assert [letter.data for letter in await client.dead_letters.list(queue)] == [1]


async def test_jobs_within_their_limit_are_completed(connect, queue):
    client = connect()
    await client.configure(queue, {"retryLimit": 0})
    for n in range(3):
        await client.push(queue, n)
    jobs = await consume(client, queue, 3, time_limit=PATIENCE, prefetch=3)
    assert [(job.data, job.cancelled.is_set()) for job in jobs] == [(0, False), (1, False), (2, False)]
    assert await client.dead_letters.list(queue) == []


@pytest.mark.parametrize("limit", [0, -1, "5", float("nan")])
async def test_an_invalid_limit(admin, queue, limit):
    with pytest.raises(Invalid, match="time_limit"):
        admin.worker(queue, "g", obey_async, time_limit=limit)

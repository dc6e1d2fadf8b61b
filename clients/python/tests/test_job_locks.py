"""Rules L1 and L2: locks that a handler takes."""

import asyncio
import threading

import pytest
from conftest import PATIENCE, consume, until, working

from queen_client import Retry

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("renew", [True, False])
async def test_a_lock_is_released_after_the_commit_that_it_guards(connect, kind, admin, queue, renew):
    def work(job, lock):
        job.guard(lock)
        job.incr("test", queue, ttl=600)
        if (job.data, job.attempt) == (0, 1):
            raise Retry(0)

    def in_thread(job):
        with client.inner.locks.acquire(queue, ttl=600, renew=renew) as lock:
            work(job, lock)
        assert client.inner.locks.acquire(queue, wait=600) is None

    async def in_task(job):
        async with await client.locks.acquire(queue, ttl=600, renew=renew) as lock:
            work(job, lock)

    client = connect()
    for n in range(3):
        await client.push(queue, n)
    jobs = await consume(client, queue, 4, in_thread if kind == "sync" else in_task, prefetch=2)
    assert [(job.data, job.attempt) for job in jobs] == [(0, 1), (0, 2), (1, 1), (2, 1)]
    assert (await admin.kv.get("test", queue)).value == 3
    assert await admin.locks.acquire(queue)


@pytest.mark.parametrize("kind", ["sync"])
async def test_a_cancelled_job_loses_its_lock_without_releasing_it(connect, admin, queue):
    client, locks, may_end = connect(), [], threading.Event()

    def handle(job):
        locks.extend([client.inner.locks.acquire(f"{queue}-{ttl}", ttl=ttl, renew=True) for ttl in (600, 1)])
        may_end.wait()

    await admin.configure(queue, {"retryLimit": 0})
    await client.push(queue, 1)
    try:
        async with working(client.worker(queue, "g", handle, time_limit=0.3, lease=600)):
            await until(lambda: locks and locks[0].is_lost)
        assert await admin.locks.acquire(f"{queue}-1", wait=PATIENCE)
        assert await admin.locks.acquire(f"{queue}-600") is None
    finally:
        may_end.set()


async def test_closing_the_client_ends_the_renewals_of_its_locks_at_once(connect, queue):
    client = connect()
    lock = await client.locks.acquire(queue, ttl=3600, renew=True)
    await client.close()
    await until(lambda: lock.is_lost)


async def test_a_lock_outlives_a_job_that_is_not_cancelled(client, queue):
    async def take(job):
        locks.append(await asyncio.wait_for(client.locks.acquire(queue, ttl=600, renew=True), PATIENCE))

    locks = []
    await client.push(queue, 1)
    await consume(client, queue, 1, take)
    assert not locks[0].is_lost
    await locks[0].release()


@pytest.mark.parametrize("kind", ["sync"])
async def test_a_guarded_job_gives_way_until_its_own_wait_is_shorter(connect, admin, queue):
    client, results = connect(), []

    def handle(job):
        with client.inner.locks.acquire(f"{queue}-guard", ttl=600) as guard:
            job.guard(guard)
        results.append((job.attempt, client.inner.locks.acquire(queue, ttl=1, wait=1.9)))

    await admin.configure(queue, {"retryLimit": 0, "maxDeliveries": 1})
    await admin.locks.acquire(queue, ttl=600)
    await client.push(queue, 1)
    async with working(client.worker(queue, "g", handle)):
        await until(lambda: results)
    # The deliveries give way after 0.5 to 1 s, 1 to 2 s, and 2 to 4 s. A stall can end any of them.
    assert results in ([(1, None)], [(2, None)], [(3, None)])
    assert not await admin.dead_letters.list(queue)

"""Rule P8: jobs that need no order."""

import asyncio
import threading

import pytest
from conftest import PATIENCE, consume

pytestmark = pytest.mark.anyio


async def test_spread_jobs_run_at_once(connect, kind, queue):
    client = connect()
    barrier = threading.Barrier(4, timeout=PATIENCE) if kind == "sync" else asyncio.Barrier(4)
    for n in range(4):
        await client.push(queue, n, spread=True, transaction_id=f"job-{n}")
    jobs = await consume(client, queue, 4, lambda job: barrier.wait(), concurrency=4)
    assert sorted((job.data, job.attempt) for job in jobs) == [(n, 1) for n in range(4)]


async def test_generated_ids_use_many_partitions(connect, queue):
    client = connect()
    pushes = await asyncio.gather(*[await client.submit(queue, n, spread=True) for n in range(100)])
    assert len({pushed.partition for pushed in pushes}) > 70

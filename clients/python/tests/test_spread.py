"""Rule P8: jobs that need no order."""

import asyncio
import threading

import pytest
from conftest import PATIENCE, consume, stored

from queen_client import Invalid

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


async def test_an_id_always_reaches_the_partition_that_deduplicates_it(connect, queue):
    # The FNV-1a hash of "foobar" is 0xBF9CF968.
    client, partition = connect(), f"spread-{(0xBF9CF968 ^ 0xBF9C) % 1024}"
    writes = client.transaction()
    writes.push(queue, 1, spread=True, transaction_id="foobar")
    await client.commit(writes)
    pushed = await client.push(queue, 2, spread=True, transaction_id="foobar")
    assert (pushed.partition, pushed.duplicate) == (partition, True)
    assert await stored(client, queue) == {partition: [1]}


async def test_a_partition_excludes_it(connect, queue):
    with pytest.raises(Invalid, match="either partition or spread"):
        await connect().push(queue, 1, partition="p", spread=True)

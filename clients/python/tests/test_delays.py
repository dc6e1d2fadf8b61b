"""Rule P9: delayed and debounced pushes."""

import time
from datetime import UTC, datetime, timedelta

import pytest
from conftest import consume

from queen_client import Invalid

pytestmark = pytest.mark.anyio


async def test_a_delayed_push_arrives_after_its_delay(connect, queue):
    client, began, arrived = connect(), time.time(), []
    await client.push_later(queue, "delay", delay=0.3, partition="p", headers={"type": "reminder"})
    await client.push_later(queue, "at", at=datetime.now(UTC) + timedelta(seconds=0.3))
    jobs = await consume(client, queue, 2, lambda job: arrived.append(time.time()))
    assert sorted((job.data, job.partition, job.headers) for job in jobs) == [
        ("at", "Default", {}),
        ("delay", "p", {"type": "reminder"}),
    ]
    assert min(arrived) - began >= 0.29


async def test_its_key_finds_the_job_after_the_timer_has_fired(connect, queue):
    client = connect()
    key = await client.push_later(queue, 1, delay=0)
    [job] = await consume(client, queue, 1)
    assert [report.transaction_id for report in await client.find_job(queue, key)] == [job.transaction_id]


async def test_its_key_cancels_it(connect, queue):
    client = connect()
    keys = [await client.push_later(queue, 1, delay=3600) for _ in range(2)]
    assert [await client.timers.cancel(queue, key) for key in (*keys, keys[0])] == [True, True, False]


@pytest.mark.parametrize("place", [{"partition": "a"}, {"spread": True}], ids=["partition", "spread"])
async def test_a_debounced_push_replaces_only_its_own_predecessor(connect, queue, place):
    client = connect()
    others = [
        await client.push_later(queue, "other name", delay=3600, debounce="mail", **place),
        await client.push_later(queue, "other partition", delay=3600, debounce="index", partition="b"),
    ]
    first = await client.push_later(queue, "first", delay=3600, debounce="index", **place)
    await client.push_later(queue, "last", delay=0, debounce="index", **place)
    assert [job.data for job in await consume(client, queue, 1)] == ["last"]
    assert [await client.timers.cancel(queue, key) for key in (first, *others)] == [False, True, True]
    await client.push_later(queue, "again", delay=0, debounce="index", **place)
    assert [job.data for job in await consume(client, queue, 1)] == ["again"]


async def test_a_job_pushes_later_only_if_it_returns(connect, queue):
    def act(job):
        keys.append(job.push_later(queue, "next", delay=3600))
        if job.attempt == 1:
            raise ValueError

    client, keys = connect(), []
    await client.push(queue, 1)
    await consume(client, queue, 2, act)
    assert [await client.timers.cancel(queue, key) for key in keys] == [False, True]


async def test_invalid_times(connect, queue):
    for when in ({}, {"delay": -1}, {"at": datetime(2030, 1, 1)}, {"delay": 1, "at": datetime.now(UTC)}):
        with pytest.raises(Invalid):
            await connect().push_later(queue, 1, **when)


async def test_the_key_has_the_id_of_its_message(connect, admin, queue):
    client = connect()
    for options in [{}, {"debounce": "index"}, {"transaction_id": "order-13"}]:
        key = await client.push_later(queue, 1, delay=3600, **options)
        timer = await admin.request("GET", f"/api/v1/timers/{queue}/{key}")
        assert key.transaction_id == timer["txn"] == options.get("transaction_id", timer["txn"])
        assert await client.timers.cancel(queue, key)

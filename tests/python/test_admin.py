"""Every read of the published client's admin part is answered, with the figures of what was done before."""

import asyncio
import uuid

import pytest

LIMIT_S = 100


@pytest.fixture
def queue():
    """A queue of this test's own."""
    return f"admin-{uuid.uuid4()}"


async def work(client, queue):
    """Three messages, of which two are taken and one is done."""
    await client.queue(queue).push([{"data": {"n": n}} for n in range(3)])
    taken = await client.queue(queue).group("readers").subscription_mode("all").batch(2).wait(False).pop()
    assert len(taken) == 2
    await client.ack(taken[0], True, {"group": "readers"})
    return taken


async def test_queues_and_groups_are_listed(client, queue):
    await work(client, queue)
    admin = client.admin
    for listed in (await admin.list_queues(), await admin.get_queue_stats()):
        found = next(row for row in listed["queues"] if row["name"] == queue)
        assert found["messages"]["total"] == 3
    detail = await admin.get_queue_detail(queue)
    assert detail["queue"]["name"] == queue
    assert detail["queue"]["config"]["leaseTime"] == 300
    assert detail["totals"]["messages"] == {
        "total": 3,
        "pending": 1,
        "processing": 1,
        "completed": 1,
        "deadLetter": 0,
    }
    assert [partition["name"] for partition in detail["partitions"]] == ["Default"]
    groups = await admin.list_consumer_groups()
    assert any(row["name"] == "readers" and row["queueName"] == queue for row in groups)
    assert queue in await admin.get_consumer_group("readers")
    assert isinstance(await admin.get_lagging_consumers(), list)
    assert (await admin.refresh_consumer_stats())["success"]


async def test_the_status_has_everything_at_once(client, queue):
    await work(client, queue)
    status = await client.admin.get_status(queue=queue)
    assert [row["name"] for row in status["queues"]] == [queue]
    assert status["queues"][0]["totalConsumed"] == 1
    assert status["messages"]["total"] == 3
    assert status["leases"]["partitionsWithLeases"] >= 1
    assert status["deadLetterQueue"]["topErrors"] == []
    assert status["bucketMinutes"] == 1
    points = await client.admin.get_analytics()
    assert points["dataPoints"][0]["messages"] >= 3


async def test_what_a_node_did_is_remembered(client, queue):
    await work(client, queue)
    for _ in range(LIMIT_S * 5):
        done = await client.admin.get_worker_metrics()
        if done["summary"]["totalPushMessages"] >= 3 and done["summary"]["totalAckMessages"] >= 1:
            break
        await asyncio.sleep(0.2)
    else:
        raise AssertionError(f"nothing is remembered: {done}")
    assert sum(step["pushMessages"] for step in done["timeSeries"]) == done["summary"]["totalPushMessages"]
    assert done["workers"][0]["workerId"] == 0
    assert (await client.admin.get_status())["throughput"][0]["queenRssMb"] > 1
    system = await client.admin.get_system_metrics()
    assert system["replicaCount"] >= 1
    series = next(replica["timeSeries"] for replica in system["replicas"] if replica["timeSeries"])
    resident = series[-1]["metrics"]["memory"]["rss_bytes"]
    assert 0 < resident["min"] <= resident["avg"] <= resident["max"]


async def test_the_rest_is_answered(client, queue):
    taken = await work(client, queue)
    admin = client.admin
    assert (await admin.get_overview())["queues"] >= 1
    assert "namespaces" in await admin.get_namespaces()
    assert "tasks" in await admin.get_tasks()
    assert (await admin.get_queue(queue))["name"] == queue
    assert (await admin.get_queue_depth(queue, "readers"))["pending"] == 2
    assert "partitions" in await admin.get_partitions(queue=queue)
    assert len((await admin.list_messages(queue=queue))["messages"]) == 3
    place = taken[0]["partitionId"], taken[0]["transactionId"]
    assert (await admin.get_message(*place))["transactionId"] == place[1]
    assert "traces" in await admin.get_traces_for_message(*place)
    assert isinstance((await admin.get_trace_names())["trace_names"], list)
    assert (await admin.health())["status"] == "healthy"
    assert (await admin.metrics())["engine"] == "raft"

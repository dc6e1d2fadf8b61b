"""Rules P8 and K1: the jobs, limits, pauses and backlog of one customer."""

import pytest
from conftest import drop_response, stored

from queen_client import Invalid

pytestmark = pytest.mark.anyio


@pytest.fixture
async def limits(admin, queue):
    path = f"/api/v1/limits/{queue}"
    await admin.request("PUT", path, json={"perKey": {"separator": "/"}})
    return lambda **query: admin.request("GET", path, query=query)


async def test_every_kind_of_push_takes_a_key(connect, admin, queue):
    client, options = connect(), {"spread": True, "key": "acme", "partitions": 1}
    await client.push(queue, 0, **options)
    await (await client.submit(queue, 1, **options))
    (writes := client.transaction()).push(queue, 2, **options)
    await client.commit(writes)
    assert await stored(admin, queue) == {"acme/spread-0": [0, 1, 2]}
    assert await client.push_later(queue, 3, delay=600, debounce="d", **options) == "acme/spread-0/debounce:d"
    for wrong in {"spread": False}, {"key": ""}, {"key": "a/b"}, {"partitions": 0}, {"partition": "p"}:
        with pytest.raises(Invalid):
            await client.push(queue, 4, **options | wrong)


async def test_only_the_given_limits_change(connect, queue, limits):
    client = connect()
    await client.limit_key(queue, "acme", rate_per_second=5, burst=2, max_backlog=9, priority=1, weight=3)
    await client.limit_key(queue, "acme", max_in_flight=2, burst=None)
    await client.unlimit_key(queue, "acme", group="g")
    expected = {"ratePerSecond": 5, "maxInFlight": 2, "maxBacklog": 9, "priority": 1, "weight": 3}
    assert (await limits())["keys"] == {"acme": expected}
    assert not (await limits(consumerGroup="g")).get("keys")
    for wrong in {}, {"rate": 1}, {"rate_per_second": float("nan")}:
        with pytest.raises(Invalid):
            await client.limit_key(queue, "acme", **wrong)


async def test_invalid_settings_change_nothing(client, queue, limits):
    nan = float("nan")
    for wrong in {}, {"weight": 1}, {"share": "cpu"}, {"rate_per_second": nan}, {"share": "time", "group": ""}:
        with pytest.raises(Invalid):
            await client.configure_keys(queue, **wrong)
    assert await limits() == {"perKey": {"separator": "/"}}


async def test_a_repeated_purge_spares_newer_messages_and_other_keys(client, admin, proxy, queue, limits):
    async def lose(seen, forward):
        await drop_response(seen, forward)
        await admin.push(queue, "new", partition="acme/1")

    for partition in "acme/1", "acme2/1":
        await admin.push(queue, "old", partition=partition)
    proxy.once("purge", lose)
    assert (await client.purge_key(queue, "acme")).messages == 1
    assert await stored(admin, queue) == {"acme/1": ["new"], "acme2/1": ["old"]}
    assert (await client.key_backlog(queue, "nobody")).backlog == 0

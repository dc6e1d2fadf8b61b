"""Pushes, transactions and jobs that a backlog cap or a quota refuses."""

import asyncio

import pytest
from conftest import Gate, stored, until, working

from queen_client import AsyncClient, Client, Full, Job, Pushed, Transaction
from queen_client.testing import running_broker

pytestmark = pytest.mark.anyio


async def cap(admin: AsyncClient, queue: str, backlog: int) -> None:
    await admin.request("PUT", f"/api/v1/limits/{queue}", json={"perKey": {"maxBacklog": backlog}})


def sent(proxy) -> list[list[object]]:
    return [[item["payload"] for item in seen.json["items"]] for seen in proxy.requests("push")]


async def test_what_fits_is_sent_again_and_the_rest_fails_at_once(connect, admin, proxy, queue):
    await cap(admin, queue, 2)
    client, held, refused, again = connect(proxy.url), Gate(), Gate(), Gate()
    gates = iter([held, held, refused, again])
    proxy.hook = lambda seen, forward: next(gates)(seen, forward)
    # Two requests are held, so that the next pushes share one.
    for total, partition in enumerate("xy", 1):
        await client.submit(queue, partition, partition=partition)
        await until(lambda total=total: len(sent(proxy)) == total)
    results = [await client.submit(queue, n, partition="a") for n in range(4)]
    other = await client.submit(queue, "b", partition="b")
    held.open.set()
    await refused.reached.wait()
    results.append(await client.submit(queue, 4, partition="a"))
    refused.open.set()
    await again.reached.wait()
    assert (await other).offset == 0
    for error in await asyncio.gather(*results[2:], return_exceptions=True):
        assert isinstance(error, Full) and error.transaction_id
        assert (error.code, error.may_have_taken_effect) == ("backlog_full", False)
    again.open.set()
    assert [pushed.offset for pushed in await asyncio.gather(*results[:2])] == [0, 1]
    assert sent(proxy)[2:] == [[0, 1, 2, 3, "b"], [0, 1]]
    assert (await stored(admin, queue))["a"] == [0, 1]


async def test_a_full_partition_takes_duplicates_and_later_pushes(connect, admin, proxy, queue):
    await cap(admin, queue, 1)
    client = connect(proxy.url)
    await client.push(queue, 0, transaction_id="m0")
    with pytest.raises(Full):
        await client.push(queue, 1)
    assert await client.push(queue, 0, transaction_id="m0") == Pushed("m0", 0, True)
    await cap(admin, queue, 2)
    await client.push(queue, 2)
    assert sent(proxy) == [[0], [1], [0], [2]]


async def test_a_refusal_in_a_split_request_fails_the_later_half(client, admin, proxy, queue):
    await cap(admin, queue, 1)
    pushes = [client.push(queue, n) for n in range(3)] + [client.push(queue, 3, partition="p" * 5000)]
    results = await asyncio.gather(*pushes, return_exceptions=True)
    assert [type(result).__name__ for result in results] == ["Pushed", "Full", "Full", "Invalid"]
    assert await stored(admin, queue) == {"Default": [0]}


async def test_a_plain_request_is_not_repeated(connect, admin, proxy, queue):
    await cap(admin, queue, 1)
    items = [{"queue": queue, "partition": partition, "payload": 0} for partition in "aab"]
    with pytest.raises(Full) as raised:
        await connect(proxy.url).request("POST", "/api/v1/push", json={"items": items})
    assert (raised.value.status, raised.value.may_have_taken_effect) == (429, True)
    assert await stored(admin, queue) == {"b": [0]}


async def test_a_transaction_is_rolled_back(connect, admin, queue):
    await cap(admin, queue, 0)
    writes = Transaction()
    writes.push(queue, 0)
    with pytest.raises(Full) as raised:
        await connect().commit(writes)
    assert raised.value.code == "backlog_full"


def test_a_quota(queue):
    with running_broker() as url, Client(url) as client:
        client.request("PUT", "/api/v1/quota", json={"maxPartitions": 1})
        client.push(queue, 0, partition="a")
        with pytest.raises(Full) as raised:
            client.push(queue, 0, partition="b")
    assert raised.value.code == "quota_exceeded"


async def test_a_job_whose_writes_are_refused_waits_longer_each_time(connect, admin, proxy, queue):
    async def without_delay(seen, forward):
        body = seen.json
        for ack in body["acknowledgments"]:
            delays.append((ack["status"], ack["delayMs"]))
            ack["delayMs"] = 0
        if len(delays) == 8:
            await cap(admin, out, 1)
        return await proxy.upstream.post(seen.path, json=body)

    def handle(job: Job) -> None:
        attempts.append(job.attempt)
        job.push(out, job.data)

    out, delays, attempts = f"{queue}-out", [], []
    await admin.configure(queue, {"retryLimit": 0, "maxDeliveries": 2})
    await cap(admin, out, 0)
    await admin.push(queue, 0)
    proxy.hook = lambda seen, forward: without_delay(seen, forward) if "/v1/ack/" in seen.path else forward()
    async with working(connect(proxy.url).worker(queue, "g", handle, lease=600)):
        await until(lambda: len(attempts) == 9)
    assert delays == [("retry", seconds * 1000) for seconds in (1, 2, 4, 8, 16, 32, 64, 64)]
    assert await stored(admin, out) == {"Default": [0]}

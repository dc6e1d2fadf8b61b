"""Rule W14: a producer waits for what a handler returns."""

import asyncio

import httpx
import pytest
from conftest import PATIENCE, consume, drop_response, logged, working

from queen_client import DeadLetter, JobFailed, NoResult
from queen_client.testing import running_broker

pytestmark = pytest.mark.anyio


async def test_results_before_and_after_their_jobs(connect, queue):
    client, values = connect(), [{"total": 3}, None, 0, {"error": "only a value"}]
    pushes = [await client.push(queue, value) for value in values]
    waiting = asyncio.gather(*(client.result(pushed, "g") for pushed in pushes))
    await consume(client, queue, len(values), lambda job: job.data, result_ttl=600)
    assert await waiting == values
    assert await client.result(pushes[0].message_id, "g", timeout=PATIENCE) == values[0]


async def test_a_repeated_push_has_the_result_of_the_first(connect, queue):
    client = connect()
    await client.push(queue, 1, transaction_id="once")
    await consume(client, queue, 1, lambda job: "done", result_ttl=600)
    assert await client.result(await client.push(queue, 1, transaction_id="once"), "g", timeout=PATIENCE) == "done"


async def test_the_result_is_committed_with_the_ack(connect, proxy, queue):
    client = connect(proxy.url)
    pushed = await client.push(queue, 1)
    proxy.once("transaction", drop_response)
    await consume(client, queue, 1, lambda job: "done", result_ttl=600)
    assert await client.result(pushed, "g") == "done"
    commit = proxy.requests("transaction")[0].json
    assert (commit["operations"][0]["type"], commit["kv"][0]["ttlSeconds"]) == ("ack", 600)


async def test_only_a_dead_letter_is_a_failure(connect, queue):
    def handle(job):
        if job.data == "dead":
            raise DeadLetter("card declined")
        if job.data == "fails" or (job.data == "recovers" and job.attempt == 1):
            raise ValueError("no luck")
        return {"recovers": "fine", "large": "x" * 70_000, "object": object()}[job.data]

    client = connect()
    await client.configure(queue, {"retryLimit": 1})
    async with working(client.worker(queue, "g", handle, result_ttl=600)):
        assert await client.result(await client.push(queue, "recovers"), "g") == "fine"
        for data, text in {"dead": "card declined", "fails": "no luck", "large": "65536", "object": "encode"}.items():
            with pytest.raises(JobFailed, match=text):
                await client.result(await client.push(queue, data), "g")


async def test_no_result_without_the_option(connect, queue):
    client = connect()
    pushed = await client.push(queue, 1)
    await consume(client, queue, 1, lambda job: "done")
    with pytest.raises(NoResult):
        await client.result(pushed, "g", timeout=0.05)


@pytest.fixture(scope="module")
def limited_url():
    """The limits on calls of the key-value store apply only with tenants."""
    tenants = {"QUEEN_TENANCY_HEADER": "true", "QUEEN_KV_TRUSTED_PROXY": "true"}
    with running_broker(**tenants, QUEEN_KV_WRITE_RATE="1", QUEEN_KV_WRITE_BURST="1") as url:
        write = [{"op": "put", "ns": "test", "key": "limit", "value": 1, "forever": True}]
        with httpx.Client(base_url=url, timeout=PATIENCE, verify=False) as http:
            assert any(http.post("/api/v1/kv", json=write).status_code == 429 for _ in range(200))
        yield url


async def test_the_rate_limits_of_keys_refuse_no_result(connect, limited_url, queue, caplog):
    client, total = connect(limited_url, timeout=PATIENCE), 300
    pushes = await asyncio.gather(*[await client.submit(queue, n, partition=f"p{n % 32}") for n in range(total)])
    waiting = asyncio.gather(*(client.result(pushed, "g") for pushed in pushes))
    await consume(client, queue, total, lambda job: job.data * 2, concurrency=32, result_ttl=600)
    assert await waiting == [n * 2 for n in range(total)]
    assert logged(caplog) == []


async def test_a_result_without_a_value(connect, queue):
    """The TypeScript library stores this for `undefined`."""
    client = connect()
    await client.kv.put("queen-results", f"g/{queue}", {}, ttl=600)
    assert await client.result(queue, "g") is None

"""The reads of a handle, and the long polls that waits for results share."""

import asyncio
import threading
from dataclasses import replace

import pytest
from conftest import PATIENCE, answer, until, working

from queen_client import Closed, JobFailed, JobKind, NoResult, NotFound, Unreadable, _job_reads

pytestmark = pytest.mark.anyio


@pytest.fixture
def echo(queue):
    return JobKind("echo", int, queue=queue, group="g", key=lambda _: "acme", result_ttl=60)


def reads(proxy):
    return [seen.json for seen in proxy.requests("jobs/read")]


def asked(proxy):
    return {job["transactionId"] for it in reads(proxy) for job in it["jobs"]}


async def test_a_handle_sends_what_it_knows(connect, proxy, queue, echo):
    client = connect(proxy.url)
    own = await client.enqueue(echo, 1, id="one")
    other = client.job(echo, "one", key="acme")
    for job in own, other, other:
        assert await job.state() == "waiting"
    first, second, third = (it["jobs"][0] for it in reads(proxy))
    name = {"queue": queue, "kind": "echo", "transactionId": "one", "consumerGroup": "g"}
    assert first.pop("messageId") and first == name | {"partition": own.partition, "offset": 0}
    assert (second, third) == (name | {"key": "acme"}, name | {"partition": own.partition})


async def test_a_handle_reads_the_progress(connect, admin, echo):
    async def handle(n, job):
        job.progress({"page": n})
        await go.wait()

    job, go = await connect().enqueue(echo, 3), asyncio.Event()
    assert await job.progress() is None
    async with working(admin.worker_for([echo.handle(handle)])), asyncio.timeout(PATIENCE):
        while await job.progress() != {"page": 3}:
            await asyncio.sleep(0.02)
        go.set()
        assert (await job.result(timeout=PATIENCE), await job.progress()) == (None, None)


async def test_a_job_without_a_result_has_a_code(connect, admin, queue, echo):
    client, unique = connect(), replace(echo, unique=lambda _: "name")
    await admin.configure(queue, {"preset": "jobs", "retryLimit": 0})
    jobs = [await client.enqueue(kind, n) for n, kind in enumerate([echo, unique, unique, echo])]
    await jobs[3].cancel()
    async with working(client.worker_for([replace(echo, result_ttl=None).handle(lambda n, _: 1 / n)])):
        errors = await asyncio.gather(*(job.result() for job in jobs), return_exceptions=True)
    assert all(isinstance(it, JobFailed) for it in errors) and "division by zero" in str(errors[0])
    assert [it.code for it in errors] == ["failed", "replaced", "expired", "cancelled"]


async def test_a_wait_is_one_request_that_ends_with_its_timeout(connect, proxy, echo):
    job = await connect(proxy.url).enqueue(echo, 1)
    for timeout in 0, 1.5:
        with pytest.raises(NoResult):
            await job.result(timeout=timeout)
    first, second = (it["waitMs"] for it in reads(proxy))
    assert first == 0 < second <= 1500


async def test_more_waits_than_fit_rotate_through_one_further_poll(connect, admin, proxy, echo, monkeypatch):
    async def count(seen, forward):
        nonlocal active, most
        most = max(most, active := active + 1)
        try:
            return await forward()
        finally:
            active -= 1

    monkeypatch.setattr(_job_reads, "_JOBS_MAX", 5)
    client, active, most, proxy.hook = connect(proxy.url), 0, 0, count
    ids = [it.id for it in await asyncio.gather(*(admin.enqueue(echo, n) for n in range(60)))]
    waits = [asyncio.ensure_future(client.job(echo, it).result()) for it in ids]
    await until(lambda: asked(proxy) == set(ids))
    with pytest.raises(NotFound):
        await client.job(echo, "absent").result(timeout=5)
    assert most <= 5 and max(len(it["jobs"]) for it in reads(proxy)) == 5
    async with working(connect().worker_for([echo.handle(lambda n, _: n)], concurrency=4)):
        assert await asyncio.gather(*waits) == list(range(60))


async def test_a_wait_outlasts_an_outage_and_a_node_that_does_not_wait(connect, proxy, echo):
    job = await connect(proxy.url).enqueue(echo, 1)
    proxy.once("jobs/read", answer(200, {"jobs": [{"status": 200, "ended": False}]}))
    proxy.once("jobs/read", answer(503, {"error": "no leader"}))
    async with working(connect().worker_for([echo.handle(lambda n, _: n)])):
        assert await job.result() == 1
    assert len(reads(proxy)) >= 3


async def test_an_unreadable_result_spoils_no_other(client, proxy, echo):
    entries = ",".join(f'{{"status":200,"ended":true,"result":{it}}}' for it in ("1", "9" * 5000))
    proxy.once("jobs/read", answer(200, f'{{"jobs":[{entries}]}}'))
    results = await asyncio.gather(*(client.job(echo, it).result() for it in "ab"))
    assert {type(it) for it in results} == {int, Unreadable}


async def test_a_cancelled_wait_frees_its_poll(client, proxy, echo, monkeypatch):
    monkeypatch.setattr(_job_reads, "_LONG_WAIT", 30)
    waiting = asyncio.ensure_future((await client.enqueue(echo, 1)).result())
    await until(lambda: reads(proxy))
    waiting.cancel()
    await asyncio.wait_for(until(lambda: not client._cores().job_waits._long_polls.running), 20)
    assert len(reads(proxy)) == 1


async def test_closing_the_client_ends_a_wait(connect, proxy, echo, monkeypatch):
    monkeypatch.setattr(_job_reads, "_LONG_WAIT", 30)
    client, before = connect(proxy.url), set(threading.enumerate())
    waiting = asyncio.ensure_future((await client.enqueue(echo, 1)).result())
    await until(lambda: reads(proxy))
    await client.close()
    with pytest.raises(Closed):
        await asyncio.wait_for(waiting, 20)
    await asyncio.wait_for(until(lambda: all(it.name != "queen" for it in set(threading.enumerate()) - before)), 20)

"""What an enqueue sends, and how concurrent ones share requests."""

import asyncio
from contextlib import contextmanager
from dataclasses import replace
from datetime import UTC, datetime

import httpx
import pytest
from conftest import Gate, drop_response, stored, until, working

from queen_client import AsyncClient, Full, Invalid, JobKind, Middleware

pytestmark = pytest.mark.anyio

AT = datetime(2100, 1, 1, tzinfo=UTC)


@pytest.fixture
def plain(queue):
    return JobKind("n", int, queue=queue, group="g", result=int, result_ttl=60)


def sent(proxy):
    return [seen.json["jobs"] for seen in proxy.requests("jobs/enqueue")]


async def hold(proxy, call):
    proxy.once("jobs/enqueue", gate := Gate())
    task = asyncio.ensure_future(call)
    await gate.reached.wait()
    return gate, task


async def test_the_fields_are_sent_as_they_are(connect, proxy, queue, plain):
    client, debounced = connect(proxy.url), replace(plain, debounce=str, delay=2)
    for kind, options, fields in [
        (plain, {}, {}),
        (plain, {"id": "a", "headers": {"h": "v", "kind": "x"}}, {"transactionId": "a", "headers": {"h": "v"}}),
        (replace(plain, key=str, partition=str, id=str), {}, {"key": "1", "partition": "1", "transactionId": "1"}),
        (replace(plain, unique=str), {"delay": 0}, {"unique": "1", "delayMs": 0}),
        (debounced, {}, {"debounce": "1", "delayMs": 2000}),
        (debounced, {"at": AT}, {"debounce": "1", "deliverAt": AT.isoformat()}),
        (replace(debounced, max_wait=5), {"delay": 3600}, {"debounce": "1", "delayMs": 3_600_000, "maxWaitMs": 5000}),
    ]:
        job = await client.enqueue(kind, 1, **options)
        [body] = sent(proxy)[-1]
        key = body.pop("idempotencyKey")
        assert body == {"queue": queue, "kind": "n", "payload": 1, **fields}
        assert job.id == fields.get("transactionId", key)
    with pytest.raises(Invalid, match="cannot be unique"):
        await client.enqueue(replace(plain, unique=str, partition=str), 1)


async def test_concurrent_enqueues_share_requests_and_keep_their_order(client, admin, proxy, queue, plain):
    ordered = replace(plain, partition=lambda _: "p")
    gate, first = await hold(proxy, client.enqueue(ordered, 0))
    behind = asyncio.gather(*(client.enqueue(ordered, n) for n in range(1, 100)))
    others = [client.enqueue(plain, 0), client.enqueue(plain, 0, delay=3600)]
    await asyncio.gather(*others, client.schedule(plain, 0, name="yearly", cron="@yearly"))
    gate.open.set()
    await asyncio.gather(first, behind)
    assert [len(it) for it in sent(proxy)] == [1, 3, 99]
    assert (await stored(admin, queue))["p"] == list(range(100))


async def test_the_jobs_of_one_name_keep_their_order(client, proxy, plain):
    unique = replace(plain, unique=lambda n: str(n % 2))
    gate, first = await hold(proxy, client.enqueue(unique, 0))
    second = asyncio.ensure_future(client.enqueue(unique, 2))
    await client.enqueue(unique, 1)
    gate.open.set()
    assert [await it.state() for it in await asyncio.gather(first, second)] == ["replaced", "waiting"]
    assert [[job["payload"] for job in it] for it in sent(proxy)] == [[0], [1], [2]]


async def test_jobs_and_messages_of_one_partition_keep_their_order(connect, admin, queue, plain):
    client, ordered = connect(), replace(plain, key=lambda _: "acme", partition=lambda _: "p")
    await admin.configure(queue, {"preset": "jobs"})
    for n in range(0, 30, 3):
        await client.submit(queue, n, partition="acme/p")
        await client.submit(queue, n + 1, partition="acme/p")
        await client.enqueue(ordered, n + 2)
    assert await stored(admin, queue) == {"acme/p": list(range(30))}


async def test_only_the_refused_job_of_a_request_fails(client, plain):
    keyed = replace(plain, key=lambda n: "a/b" if n == 3 else "acme")
    outcomes = await asyncio.gather(*(client.enqueue(keyed, n) for n in range(8)), return_exceptions=True)
    assert [n for n, it in enumerate(outcomes) if isinstance(it, Exception)] == [3]


async def test_unordered_jobs_fill_the_room_of_a_cap(client, admin, queue, plain):
    await admin.configure(queue, {"preset": "jobs"})
    await admin.configure_keys(queue, max_backlog=100)
    calls = (client.enqueue(replace(plain, key=lambda _: "acme"), n) for n in range(500))
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    assert sum(isinstance(it, Full) for it in outcomes) == 400
    assert sum(map(len, (await stored(admin, queue)).values())) == 100


async def test_a_withdrawn_job_is_not_sent(client, proxy, plain):
    ordered = replace(plain, partition=lambda _: "p")
    gate, first = await hold(proxy, client.enqueue(ordered, 0))
    withdrawn = asyncio.ensure_future(client.enqueue(ordered, 1))
    await until(lambda: client._cores().pushes.pending() == 2)
    withdrawn.cancel()
    gate.open.set()
    await asyncio.gather(first, client.enqueue(ordered, 2))
    assert [job["payload"] for it in sent(proxy) for job in it] == [0, 2]


@pytest.mark.parametrize("delay", [None, 3600])
async def test_a_handle_tells_a_duplicate_from_a_repeated_request(connect, proxy, plain, delay):
    client = connect(proxy.url)
    proxy.once("jobs/enqueue", drop_response)
    assert [(await client.enqueue(plain, 1, id="same", delay=delay)).duplicate for _ in range(2)] == [False, True]
    lost, repeated, again = sent(proxy)
    assert lost == repeated != again


async def test_a_transaction_reports_its_jobs_and_skips_a_duplicate(connect, queue, plain):
    client = connect()
    await client.enqueue(plain, 0, id="old")
    (writes := client.transaction()).push(f"{queue}-plain", 0)
    writes.put(queue, "k", 1, ttl=60)
    ids = [writes.enqueue(plain, 1, id="old"), writes.enqueue(plain, 2), writes.enqueue(plain, 3, delay=3600)]
    jobs = await client.commit(writes)
    assert [(it.id, it.duplicate) for it in jobs] == list(zip(ids, [True, False, False], strict=True))
    async with working(client.worker_for([plain.handle(lambda n, _: n)])):
        assert [await jobs[0].result(), await jobs[1].result(), await jobs[2].state()] == [0, 2, "scheduled"]
    assert (await client.kv.get(queue, "k")).value == 1


async def test_a_handler_debounces_one_name_twice(connect, admin, queue, plain):
    def handle(n, job):
        ids.extend(job.enqueue(edit, it) for it in (1, 2))
        return n

    client, ids, edit = connect(), [], replace(plain, name="edit", debounce=lambda _: "page", delay=3600)
    parent = await client.enqueue(plain, 0)
    async with working(client.worker_for([plain.handle(handle)])):
        await parent.result()
    assert len((await admin.request("GET", f"/api/v1/timers/{queue}"))["rows"]) == 1
    assert await client.job(edit, ids[1]).state() == "scheduled"


async def test_middleware_sees_and_changes_a_job(connect, proxy, plain):
    class Doubling(Middleware):
        @contextmanager
        def push(self, message):
            seen.append((message.partition, message.headers["kind"]))
            message.data, message.headers["tenant"] = message.data * 2, "acme"
            yield

    seen, client = [], connect(proxy.url, middleware=[Doubling()])
    await client.enqueue(replace(plain, key=str, partition=lambda _: "p"), 1)
    await client.schedule(plain, 2, name="yearly", cron="@yearly")
    (writes := client.transaction()).enqueue(plain, 3)
    await client.commit(writes)
    assert seen == [("p", "n"), ("", "n"), ("", "n")]
    jobs = [*sent(proxy), proxy.requests("transaction")[0].json["operations"][0]["jobs"]]
    assert [(it["payload"], it["headers"]) for [it] in jobs] == [(n, {"tenant": "acme"}) for n in (2, 4, 6)]


async def test_a_cluster_of_version_14_gets_none_of_the_new_fields(admin, proxy, queue, plain):
    async def older(seen, forward):
        is_health = seen.path == "/health"
        return httpx.Response(200, json={"raft": {"kinds": 15, "clusterVersion": 14}}) if is_health else await forward()

    async def enqueue(job):
        job.enqueue(plain, 1)

    async def checkpoint(job):
        job.enqueue(plain, 1)
        with pytest.raises(Invalid, match="version 15"):
            await job.checkpoint_async(1)

    async def enqueue_from_the_last(jobs):
        jobs[-1].enqueue(plain, 1)

    proxy.hook = older
    async with AsyncClient(proxy.url) as client:
        job, letters = client.job(plain, "id"), client.dead_letters
        (writes := client.transaction()).enqueue(plain, 1)
        writes.push_later(queue, 1, delay=1, debounce="d", max_wait=2)
        calls = [client.enqueue(plain, 1), client.schedule(plain, 1, name="n", cron="@yearly"), client.commit(writes)]
        calls += [job.state(), job.result(), job.cancel()]
        calls += [letters.replay("id", fresh=True), letters.replay_all(queue, fresh=True)]
        for n in range(2):
            await admin.push(queue, n)
        workers = [client.worker(queue, "first", enqueue), client.worker(queue, "other", checkpoint)]
        calls += [it.run() for it in (*workers, client.batch_worker(queue, "batches", enqueue_from_the_last))]
        for call in calls:
            with pytest.raises(Invalid, match="version 15") as raised:
                await call
            assert raised.value.code == "cluster_version"
        assert [it.path for it in proxy.seen if b"enqueue" in it.body or "dlq" in it.path or "/jobs/e" in it.path] == []
        assert await letters.list(queue, error="x") == []

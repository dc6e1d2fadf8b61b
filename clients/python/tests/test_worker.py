"""Rules W1 to W10. The scenarios of `cargo xtask libraries` cover outages."""

import asyncio

import httpx
import pytest
from conftest import PATIENCE, drop_response, run, stored, until
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider

pytestmark = pytest.mark.anyio


async def collect(client, queue, total, act=None, **options):
    """Runs a worker until `total` handlers have started, and returns their jobs."""
    jobs = []

    async def handle(job):
        jobs.append(job)
        if len(jobs) == total:
            worker.stop()
        return act and await act(job)

    worker = client.worker(queue, "g", handle, **{"lease": 600} | options)
    await run(worker)
    return jobs


async def test_concurrent_handlers_share_acks_and_pops(client, proxy, queue, monkeypatch):
    # A host that stalls the event loop looks like a blocking handler, after which acks are sent early.
    monkeypatch.setattr("queen_client._asyncio._TURN_MAX", PATIENCE)
    await asyncio.gather(*(client.push(queue, n, partition=f"p{n % 8}") for n in range(24)))
    jobs = await collect(client, queue, 24, concurrency=8)
    assert [[job.data for job in jobs if job.partition == f"p{n}"] for n in range(8)] == [
        [n, n + 8, n + 16] for n in range(8)
    ]
    assert [len(seen.json["acknowledgments"]) for seen in proxy.requests("ack")] == [8, 8, 8]
    assert len(proxy.requests("pop")) == 1


async def test_prefetched_messages_with_one_id_are_all_handled(client, queue):
    await client.configure(queue, {"dedupWindowSeconds": 0})
    for n in range(3):
        await client.push(queue, n, transaction_id="same")
    await client.push(queue, 3)
    jobs = await collect(client, queue, 1, prefetch=4)
    while jobs[-1].data != 3:
        jobs += await collect(client, queue, 1, prefetch=1)
    assert sorted({job.data for job in jobs}) == [0, 1, 2, 3]


async def test_cancelling_run_lets_the_handler_finish(client, queue):
    async def handle(job):
        running.cancel()
        await asyncio.sleep(0.01)
        job.push(f"{queue}-out", job.data)

    await client.push(queue, 1)
    running = asyncio.create_task(client.worker(queue, "g", handle, lease=600).run())
    await asyncio.wait([running], timeout=PATIENCE)
    assert running.cancelled() and await stored(client, f"{queue}-out") == {"Default": [1]}


async def test_writes_commit_once_with_the_ack_or_fail_the_message(client, proxy, queue):
    async def act(job):
        job.push(f"{queue}-out", job.data)
        job.incr("test", queue, ttl=600)
        if job.data == "raises":
            raise ValueError
        if job.data == "conflicts":
            job.put("test", f"{queue}-absent", 1, ttl=600, expect=7)

    await client.configure(queue, {"retryLimit": 0})
    await asyncio.gather(*(client.push(queue, data) for data in ("raises", "conflicts", "commits")))
    proxy.hook = lambda seen, forward: (
        drop_response(seen, forward) if b"commits" in seen.body and not is_repeated(seen) else forward()
    )

    def is_repeated(seen):
        return sum(other.body == seen.body for other in proxy.seen) > 1

    await collect(client, queue, 3, act)
    assert await stored(client, f"{queue}-out") == {"Default": ["commits"]}
    assert (await client.kv.get("test", queue)).value == 1
    errors = {letter.data: letter.error for letter in await client.dead_letters.list(queue)}
    assert errors.keys() == {"raises", "conflicts"} and errors["conflicts"].startswith("Conflict: ")


async def test_a_renewal_covers_the_partitions_that_are_left(client, queue):
    async def act(job):
        if job.data == 0:
            # No renewal is due for minutes, so the test starts one.
            await until(lambda: len(worker._consumer._claims) == 2)
            [lease] = worker._consumer.leases
            await lease.renew(client._transport)
            renewed.set()
        if job.data < 2:
            await renewed.wait()
            job.incr("test", queue, ttl=600)
            worker.stop()

    renewed = asyncio.Event()
    await asyncio.gather(*(client.push(queue, n, partition=f"p{n}") for n in range(3)))
    worker = client.worker(queue, "g", act, concurrency=3, lease=600)
    await run(worker)
    assert (await client.kv.get("test", queue)).value == 2


async def test_a_handler_is_cancelled_when_renewals_fail(client, proxy, queue):
    started = asyncio.Event()

    async def hook(seen, forward):
        is_refused = started.is_set() and seen.path.endswith("/extend")
        return httpx.Response(502, text="Bad Gateway") if is_refused else await forward()

    async def act(job):
        started.set()
        await asyncio.Event().wait()

    await client.push(queue, 1)
    proxy.hook = hook
    [job] = await collect(client, queue, 1, act, lease=1)
    assert job.cancelled.is_set() and proxy.requests("ack") == []


async def test_a_partition_waits_for_its_cancelled_handler(client, queue):
    events = []

    async def act(job):
        events.append("start")
        if len(events) == 1:
            try:
                await client.request(
                    "POST", f"/api/v1/consumer-groups/g/queues/{queue}/seek", json={"timestamp": "earliest"}
                )
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.05)
                events.append("end")

    await client.push(queue, 1)
    first, _ = await collect(client, queue, 2, act, concurrency=2)
    assert events == ["start", "end", "start"] and first.cancelled.is_set()


async def test_filters_and_headers(client, queue):
    for kind in ("payment", "refund"):
        await client.push(queue, kind, headers={"type": kind})
    [job] = await collect(client, queue, 1, where="headers.type = 'refund'")
    assert (job.data, job.headers) == ("refund", {"type": "refund"})


async def test_names_are_escaped(client, queue):
    for name in ("..", f"{queue}/a b?c#d%é"):
        await client.push(name, name)
        assert [job.data for job in await collect(client, name, 1)] == [name]


async def test_a_trace_continues_in_the_handler(client, queue):
    spans = []

    async def act(job):
        spans.append(trace.get_current_span())

    trace.set_tracer_provider(TracerProvider())
    with trace.get_tracer("test").start_as_current_span("checkout") as producer:
        await client.push(queue, 1)
    await collect(client, queue, 1, act)
    assert spans[0].kind == trace.SpanKind.CONSUMER and spans[0].end_time
    assert spans[0].context.trace_id == producer.context.trace_id

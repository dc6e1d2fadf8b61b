"""Rules W16 and W17: batch handlers and pipelined acks."""

import asyncio
import threading

import pytest
from conftest import PATIENCE, Gate, consume, dead_letters, run, stored, until, working

from queen_client import DeadLetter, Invalid, Middleware

pytestmark = pytest.mark.anyio


async def fill(client, queue, total):
    await asyncio.gather(*(client.push(queue, n, transaction_id=f"m{n}") for n in range(total)))


async def remaining(admin, queue):
    query = {"consumerGroup": "g", "batch": 1000, "leaseSeconds": 1}
    popped = await admin.request("GET", f"/api/v1/pop/queue/{queue}", query=query)
    return [message["data"] for message in popped["messages"]] if popped else []


def acked(proxy):
    return [(ack["transactionId"], ack["status"]) for it in proxy.requests("ack") for ack in it.json["acknowledgments"]]


def pause(kind, event):
    """Makes a handler of either client wait for a `threading.Event`."""
    return event.wait(PATIENCE) if kind == "sync" else until(event.is_set)


@pytest.mark.parametrize("options", [{"retryLimit": 0}, {"retryLimit": 0, "maxDeliveries": 2}])
@pytest.mark.parametrize("fault", ["error", "dead", "rollback"])
async def test_a_failed_batch_fails_only_its_bad_message(connect, admin, queue, options, fault):
    def handle(jobs):
        for job in jobs:
            job.push(f"{queue}-out", job.data, transaction_id=f"o{job.data}")
            if job.data == 2 and fault != "rollback":
                raise ValueError("bad") if fault == "error" else DeadLetter("bad")
        if jobs[-1].data == 4 and jobs[0].data > 2:
            worker.stop()

    await admin.configure(queue, options)
    await admin.push(f"{queue}-out", "taken", transaction_id="o2" if fault == "rollback" else None)
    await fill(admin, queue, 5)
    await run(worker := connect().batch_worker(queue, "g", handle))
    assert [letter.data for letter in await dead_letters(admin, queue, 1)] == [2]
    assert await stored(admin, f"{queue}-out") == {"Default": ["taken", 0, 1, 3, 4]}


async def test_a_batch_worker_refuses_results(connect):
    with pytest.raises(Invalid, match="result_ttl"):
        connect().batch_worker("q", "g", print, result_ttl=60)


async def test_pipelined_acks_are_cumulative_and_a_stop_sends_them(connect, admin, proxy, queue):
    await fill(admin, queue, 100)
    jobs = await consume(connect(proxy.url), queue, 90, pipeline_acks=True)
    assert [job.data for job in jobs] == list(range(90))
    assert len(acked(proxy)) < 45 and acked(proxy)[-1] == ("m89", "completed")
    assert await remaining(admin, queue) == list(range(90, 100))


async def test_a_late_ack_completes_no_message_whose_commit_is_rolled_back(connect, kind, admin, proxy, queue):
    def handle(job):
        started.append(job.data)
        if job.data == 1:
            return pause(kind, is_held)
        if job.data == 2:
            job.push(f"{queue}-out", 2, transaction_id="taken")

    await admin.configure(queue, {"retryLimit": 0})
    await admin.push(f"{queue}-out", 0, transaction_id="taken")
    await fill(admin, queue, 5)
    started, is_held, gate = [], threading.Event(), Gate()
    proxy.once("ack", gate)
    async with working(connect(proxy.url).worker(queue, "g", handle, pipeline_acks=True)):
        await gate.reached.wait()
        is_held.set()
        await until(lambda: 2 in started)
        await admin.request("GET", "/health")
        assert (started, proxy.requests("transaction")) == ([0, 1, 2], [])
        gate.open.set()
        await until(lambda: 4 in started)
    assert started == [0, 1, 2, 3, 4]
    assert acked(proxy)[:3] == [("m0", "completed"), ("m1", "completed"), ("m2", "dlq")]
    assert [letter.data for letter in await dead_letters(admin, queue, 1)] == [2]


async def test_an_ack_that_arrives_after_later_ones_changes_nothing(connect, kind, admin, proxy, queue):
    async def keep(seen, forward):
        late.append(forward)
        is_lost.set()

    def handle(job):
        started.append(job.data)
        if job.data == 1:
            return pause(kind, is_lost)
        if job.data == 3:
            worker.stop()
            raise ValueError("later")

    await admin.configure(queue, {"retryDelay": 0})
    await fill(admin, queue, 5)
    started, late, is_lost = [], [], threading.Event()
    proxy.once("ack", keep)
    await run(worker := connect(proxy.url).worker(queue, "g", handle, pipeline_acks=True))
    await late[0]()
    assert (started, await remaining(admin, queue)) == ([0, 1, 2, 3], [3, 4])


async def test_the_jobs_of_a_batch_can_write_the_same_key_and_timer(connect, admin, queue):
    def handle(jobs):
        sizes.append(len(jobs))
        for job in jobs:
            job.incr("test", f"{queue}-sum", job.data, ttl=600)
            job.put("test", f"{queue}-last", job.data, ttl=600)
            job.put("test", f"{queue}-{job.data}", 1, ttl=600)
            job.push_later(f"{queue}-out", job.data, delay=0, debounce="index")
        worker.stop()

    await fill(admin, queue, 100)
    sizes, worker = [], connect().batch_worker(queue, "g", handle)
    await run(worker)
    values = [(await admin.kv.get("test", f"{queue}-{name}")).value for name in ("sum", "last", "99")]
    assert (sizes, values) == ([100], [4950, 99, 1])
    assert [job.data for job in await consume(connect(), f"{queue}-out", 1)] == [99]


async def test_with_middleware_a_batch_has_equal_headers(connect, admin, queue):
    def handle(jobs):
        batches.append([job.data for job in jobs])
        if jobs[-1].data == 4:
            worker.stop()

    for n, tenant in enumerate("aabaa"):
        await admin.push(queue, n, headers={"tenant": tenant, "traceparent": str(n)})
    batches, worker = [], connect(middleware=[Middleware()]).batch_worker(queue, "g", handle)
    await run(worker)
    assert (batches, await remaining(admin, queue)) == ([[0, 1], [2], [3, 4]], [])

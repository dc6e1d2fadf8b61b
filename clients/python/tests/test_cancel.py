"""Cancelling a message, and what a worker that holds it does."""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress

import pytest
from both import in_thread
from conftest import PATIENCE, Gate, answer, consume, logged, stored, until, working

from queen_client import AsyncClient, Cancellation, DeadLetter, Job, NoResult, NotFound

pytestmark = pytest.mark.anyio

LEASE = 600


async def fill(admin: AsyncClient, queue: str, total: int) -> None:
    await asyncio.gather(*(admin.push(queue, n, partition="p", transaction_id=f"m{n}") for n in range(total)))


def acked(proxy) -> list[tuple[str, str]]:
    return [(ack["transactionId"], ack["status"]) for it in proxy.requests("ack") for ack in it.json["acknowledgments"]]


async def renew(proxy, clock) -> None:
    """Returns when the worker has processed a renewal, which it shows by starting another."""
    for _ in range(2):
        proxy.once("lease", gate := Gate())
        clock.advance(LEASE * 0.35)
        await until(gate.reached.is_set)
        gate.open.set()


def until_cancelled(kind: str, job: Job, then: Callable[[], object]) -> object:
    """Makes a handler of either client wait for its cancellation, and end with `then`."""

    async def on_loop() -> object:
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        return then()

    return on_loop() if kind == "async" else job.cancelled.wait(PATIENCE) and then()


async def test_cancel_reports_the_groups(connect, admin, proxy, queue):
    client = connect(proxy.url)
    await fill(admin, queue, 3)
    await consume(client, queue, 1)
    query = {"consumerGroup": "h", "subscriptionMode": "all", "batch": 1}
    await admin.request("GET", f"/api/v1/pop/queue/{queue}", query=query)
    assert await client.cancel(queue, "p", "m0") == Cancellation(completed_by=["g"], held_by=["h"])
    assert await client.cancel(queue, "p", "m1") == Cancellation([], [])
    assert await client.cancel(queue, "p", "unknown") is None
    assert [job.data for job in await consume(client, queue, 1)] == [2]
    proxy.once("cancel", answer(404, {"error": "no such route", "code": "no_such_route"}))
    with pytest.raises(NotFound):
        await client.cancel(queue, "p", "m2")


@pytest.mark.parametrize("ending", ["returns", "fails", "dead letter"])
async def test_a_running_job_is_cancelled_and_dropped(kind, connect, admin, proxy, queue, clock, caplog, ending):
    def end() -> object:
        if ending == "fails":
            raise RuntimeError("interrupted")
        return DeadLetter("interrupted") if ending == "dead letter" else 0

    def handle(job: Job) -> object:
        jobs.append(job)
        job.push(f"{queue}-out", job.data)
        return job.data or until_cancelled(kind, job, end)

    jobs: list[Job] = []
    await fill(admin, queue, 2)
    async with working(connect(proxy.url).worker(queue, "g", handle, lease=LEASE, result_ttl=60)):
        await until(lambda: jobs)
        assert await admin.cancel(queue, "p", "m0") == Cancellation([], ["g"])
        clock.advance(LEASE * 0.35)
        await until(lambda: len(jobs) == 2)
    assert acked(proxy) == [("m0", "completed")]
    assert await stored(admin, f"{queue}-out") == {"Default": [1]}
    with pytest.raises(NoResult):
        await admin.result(jobs[0].message_id, "g", timeout=0)
    assert logged(caplog) == [
        f"the message of {jobs[0]!r} was cancelled, so the job and its writes are dropped"
    ]


@pytest.mark.parametrize("is_pipelined", [False, True])
async def test_the_next_message_waits_and_prefetched_ones_are_skipped(
    kind, connect, admin, proxy, queue, clock, is_pipelined
):
    async def stubborn(job: Job) -> None:
        started.append(job)
        while job.data == 1 and not go.is_set():
            with suppress(asyncio.CancelledError):
                await until(go.is_set)

    def plain(job: Job) -> None:
        started.append(job)
        assert job.data != 1 or go.wait(PATIENCE)

    started: list[Job] = []
    go, options = threading.Event(), {"lease": LEASE, "prefetch": 6, "pipeline_acks": is_pipelined}
    await fill(admin, queue, 6)
    async with working(connect(proxy.url).worker(queue, "g", plain if kind == "sync" else stubborn, **options)):
        try:
            await until(lambda: len(started) == 2)
            for n in (1, 3, 5):
                await admin.cancel(queue, "p", f"m{n}")
            await renew(proxy, clock)
            assert started[1].cancelled.is_set() and len(started) == 2
        finally:
            go.set()
        await admin.push(queue, 6, partition="p", transaction_id="m6")
        await until(lambda: started[-1].data == 6)
    assert [(job.data, job.attempt) for job in started] == [(0, 1), (1, 1), (2, 1), (4, 1), (6, 1)]
    assert acked(proxy) == [(f"m{n}", "completed") for n in range(7)]


async def test_a_batch_ends_before_a_cancelled_message(connect, admin, proxy, queue, clock):
    async def use_up_the_lease(seen, forward):
        response = await forward()
        await admin.cancel(queue, "p", "m2")
        clock.advance(LEASE * 0.35)
        return response

    batches: list[list[Job]] = []
    await fill(admin, queue, 5)
    proxy.once("pop", use_up_the_lease)
    async with working(connect(proxy.url).batch_worker(queue, "g", batches.append, lease=LEASE)):
        await until(lambda: len(batches) == 2)
    assert [[job.data for job in jobs] for jobs in batches] == [[0, 1], [3, 4]]
    assert acked(proxy) == [("m1", "completed"), ("m2", "completed"), ("m4", "completed")]


async def test_a_handler_that_blocks_the_event_loop_sees_its_cancellation(admin, proxy, queue):
    async def work() -> None:
        async def handle(job: Job) -> None:
            started.append(job)
            job.push(f"{queue}-out", job.data)
            if job.data == 0:
                job.cancelled.wait(PATIENCE)
            else:
                worker.stop()

        async with AsyncClient(proxy.url) as client:
            await (worker := client.worker(queue, "g", handle, lease=10)).run()

    started: list[Job] = []
    await fill(admin, queue, 2)
    running = asyncio.create_task(in_thread(asyncio.run, work()))
    await until(lambda: started)
    await admin.cancel(queue, "p", "m0")
    await asyncio.wait_for(running, PATIENCE)
    assert started[0].cancelled.is_set()
    assert await stored(admin, f"{queue}-out") == {"Default": [1]}

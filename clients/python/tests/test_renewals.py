"""Rule W15: renewals and acks do not wait for the application."""

import asyncio
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from both import in_thread
from conftest import PATIENCE, until

from queen_client import AsyncClient

pytestmark = pytest.mark.anyio

# A renewal request times out after a fifth of the lease, which must be enough on a busy host.
LEASE = 10


class Jobs:
    """Handlers that block their thread until the test lets them go."""

    def __init__(self, total):
        self.total, self.started, self.cancelled, self.go = total, [], [], threading.Event()

    def block(self, job):
        self.started.append((job.data, job.attempt))
        self.go.wait(PATIENCE)
        if job.cancelled.is_set():
            self.cancelled.append(job.data)
        if len(self.started) >= self.total:
            self.worker.stop()

    async def push(self, admin, queue):
        await asyncio.gather(*(admin.push(queue, n, partition=f"p{n}") for n in range(self.total)))

    async def work(self, url, queue, handle):
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(self.total))
        async with AsyncClient(url) as client:
            # The spare slot keeps a connection in a long poll, so that a renewal has to open another.
            self.worker = client.worker(queue, "g", handle, concurrency=self.total + 1, lease=LEASE)
            await self.worker.run()

    async def check(self, proxy, renewals, function, *arguments):
        running = asyncio.create_task(in_thread(function, *arguments))
        try:
            await until(lambda: sum(seen.path.endswith("/extend") for seen in proxy.seen) >= renewals)
        finally:
            self.go.set()
        await asyncio.wait_for(running, PATIENCE)
        assert (sorted(self.started), self.cancelled) == ([(n, 1) for n in range(self.total)], [])
        assert sum(len(seen.json["acknowledgments"]) for seen in proxy.requests("ack")) == self.total


async def test_localhost_with_a_full_thread_pool(admin, proxy, queue):
    async def handle(job):
        await asyncio.to_thread(jobs.block, job)

    jobs = Jobs(6)
    await jobs.push(admin, queue)
    await jobs.check(proxy, 1, asyncio.run, jobs.work(proxy.url.replace("127.0.0.1", "localhost"), queue, handle))


async def test_handlers_that_block_the_event_loop_for_longer_than_their_lease(admin, proxy, queue):
    async def handle(job):
        jobs.block(job)

    jobs = Jobs(16)
    await jobs.push(admin, queue)
    await jobs.check(proxy, 3, asyncio.run, jobs.work(proxy.url, queue, handle))


async def test_an_ack_does_not_wait_for_the_next_handler_that_blocks_the_event_loop(admin, proxy, queue):
    acked = []

    async def handle(job):
        end = time.monotonic() + PATIENCE / 4
        time.sleep(0.05)
        while len(proxy.requests("ack")) < len(acked) and time.monotonic() < end:
            time.sleep(0.01)
        acked.append(len(proxy.requests("ack")))
        if len(acked) == 3:
            jobs.worker.stop()

    jobs = Jobs(3)
    await jobs.push(admin, queue)
    await asyncio.wait_for(in_thread(asyncio.run, jobs.work(proxy.url, queue, handle)), PATIENCE)
    assert acked == [0, 1, 2]

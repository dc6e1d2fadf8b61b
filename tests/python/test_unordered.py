"""The published client on a queue with `unorderedSpread`, which it does not know."""

import asyncio
import os
import uuid
from collections import Counter

import httpx
import pytest

JOBS = 24
FAILING = {0, 7, 14}
LIMIT_S = 60


@pytest.mark.parametrize("batch", [1, 4])
async def test_slow_and_failing_jobs_are_neither_lost_nor_repeated(client, batch):
    queue = f"unordered-{uuid.uuid4()}"
    runs, running, overlaps = Counter(), set(), []
    stop = asyncio.Event()

    async def handle(message):
        n = message["data"]["n"]
        runs[n] += 1
        overlaps.extend((n, other) for other in running if other % 2 == n % 2)
        running.add(n)
        await asyncio.sleep(0.2 if n % 5 == 0 else 0)
        running.remove(n)
        if n in FAILING and runs[n] == 1:
            raise ValueError("declined")

    async def drain(http):
        try:
            path = f"resources/queues/{queue}/depth?group=g"
            while len(runs) < JOBS or (await http.get(path)).json()["pending"]:
                await asyncio.sleep(0.05)
        finally:
            stop.set()

    async with httpx.AsyncClient(base_url=f"{os.environ['QUEEN_SERVER_URL']}/api/v1/", timeout=LIMIT_S) as http:
        options = {"unorderedSpread": True, "retryDelay": 300}
        configured = await http.post("configure", json={"queue": queue, "options": options})
        assert configured.json()["options"]["unorderedSpread"]
        for n in range(JOBS):
            await client.queue(queue).partition(f"spread-{n % 2}").push([{"data": {"n": n}}])
        worker = client.queue(queue).group("g").subscription_mode("all").concurrency(4).batch(batch).each()
        consuming = worker.timeout_millis(500).consume(handle, signal=stop)
        await asyncio.wait_for(asyncio.gather(consuming, drain(http)), LIMIT_S)
    assert runs == {n: 2 if n in FAILING else 1 for n in range(JOBS)}
    # It does not ask to share partitions.
    assert overlaps == []

"""Swaps the roles of two clusters twice under the published client, which lists both and keeps its default settings.

    switchover.py QUEEN SOURCE_URL... STANDBY_URL...

Nothing is retried here. The script fails if a call does, or if a message is delivered twice or waits for its lease.
"""

import asyncio
import contextlib
import itertools
import os
import sys
import time

from queen import Queen

QUEUE = "switchover"
GROUP = "workers"
INTERVAL_S = 0.01
# Far below the lease, so a message whose ack was lost does not arrive in time.
LIMIT_S = 60
LEASE_S = 600


async def produce(queen, numbers, pushed, stop):
    while not stop.is_set():
        number = next(numbers)
        message = {"transactionId": str(number), "data": {"n": number}}
        (result,) = await queen.queue(QUEUE).partition(f"p{number % 8}").push([message])
        assert result["status"] == "queued", result
        pushed.add(number)
        await asyncio.sleep(INTERVAL_S)


async def consume(queen, acked):
    """Uses the HTTP client directly, because pop() turns an error into an empty result."""
    path = f"/api/v1/pop/queue/{QUEUE}?consumerGroup={GROUP}&subscriptionMode=all&batch=10&wait=true&timeout=20000"
    while True:
        popped = await queen._http_client.get(path, affinity_key=GROUP)
        if messages := (popped or {}).get("messages"):
            await asyncio.sleep(INTERVAL_S)
            result = await queen.ack(messages, True, {"group": GROUP})
            assert result["success"], result
            acked.extend(message["data"]["n"] for message in messages)


async def until(holds, tasks):
    deadline = time.monotonic() + LIMIT_S
    while not holds():
        for task in tasks:
            if task.done():
                task.result()
        assert time.monotonic() < deadline, "no progress"
        await asyncio.sleep(INTERVAL_S)


async def main(program, urls):
    numbers, pushed, acked, stop = itertools.count(), set(), [], asyncio.Event()
    await Queen(urls).queue(QUEUE).config({"leaseTime": LEASE_S}).create()
    strategies = [{}, {"load_balancing_strategy": "round-robin"}] * 2
    producers = [asyncio.create_task(produce(Queen(urls, **it), numbers, pushed, stop)) for it in strategies]
    tasks = producers + [asyncio.create_task(consume(Queen(urls, **it), acked)) for it in strategies]

    async def progress():
        goal = len(acked) + 100
        await until(lambda: len(acked) >= goal, tasks)

    for source, standby in ((urls[0], urls[-1]), (urls[-1], urls[0])):
        await progress()
        arguments = ["standby", "switchover", "--yes", "--url", source, "--to", standby]
        command = await asyncio.create_subprocess_exec(program, *arguments)
        assert await command.wait() == 0
    await progress()
    stop.set()
    await asyncio.gather(*producers)
    await until(lambda: len(acked) >= len(pushed), tasks)
    assert sorted(acked) == sorted(pushed)


if __name__ == "__main__":
    # The client prints a line for each request that fails over.
    with open(os.devnull, "w", encoding="utf-8") as discarded, contextlib.redirect_stdout(discarded):
        asyncio.run(main(sys.argv[1], sys.argv[2:]))

"""Pushes and consumes through the published client while two clusters swap their roles.

    standby.py URL...

The client gets the nodes of both clusters and finds the primary by its own failover. The script prints one line after its first
confirmed push, runs until standard input ends, and prints a report as JSON.
"""

import asyncio
import contextlib
import itertools
import json
import os
import sys
import time

import httpx
from queen import Queen

# A request that no cluster takes for this long ends the run.
LIMIT_S = 20
INTERVAL_S = 0.01
GROUP = "workers"


def client(urls):
    return Queen(urls, timeout_millis=5000, load_balancing_strategy="round-robin", health_retry_after_millis=1000)


async def push(queen, number):
    """Retries as an application must: the client gives up once every node has refused."""
    until = time.monotonic() + LIMIT_S
    while True:
        try:
            (result,) = await queen.queue("client").push([{"transactionId": str(number), "data": {"n": number}}])
        except httpx.HTTPError:
            if time.monotonic() > until:
                raise
            await asyncio.sleep(INTERVAL_S)
            continue
        assert result["status"] in ("queued", "duplicate") and result["offset"] == number, result
        return


async def consume(queen, received):
    """A refused ack is not retried, so its messages come again when the lease expires."""
    while True:
        with contextlib.suppress(httpx.HTTPError):
            queue = queen.queue("client").group(GROUP).subscription_mode("all")
            messages = await queue.wait(False).batch(100).pop()
            if messages:
                received.update(message["data"]["n"] for message in messages)
                await queen.ack(messages, True, {"group": GROUP})
        await asyncio.sleep(5 * INTERVAL_S)


async def main(urls, output):
    producer, consumer = client(urls), client(urls)
    await producer.queue("client").config({"leaseTime": 2}).create()
    await push(producer, 0)
    print("ready", file=output, flush=True)
    confirmed, received = [time.monotonic()], set()
    consuming = asyncio.create_task(consume(consumer, received))
    ended = asyncio.create_task(asyncio.to_thread(os.read, 0, 1))
    while not ended.done():
        await push(producer, len(confirmed))
        confirmed.append(time.monotonic())
        await asyncio.sleep(INTERVAL_S)
    # One more push, which only the new primary can take.
    await push(producer, len(confirmed))
    confirmed.append(time.monotonic())
    until = time.monotonic() + LIMIT_S
    while len(received) < len(confirmed) and time.monotonic() < until and not consuming.done():
        await asyncio.sleep(INTERVAL_S)
    consuming.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await consuming
    report = {
        "confirmed": len(confirmed),
        "lost": len(set(range(len(confirmed))) - received),
        "pauseMs": 1000 * max(after - before for before, after in itertools.pairwise(confirmed)),
    }
    print(json.dumps(report), file=output, flush=True)


if __name__ == "__main__":
    # The client prints a line for each request that fails over.
    report_to = sys.stdout
    with open(os.devnull, "w", encoding="utf-8") as discarded, contextlib.redirect_stdout(discarded):
        asyncio.run(main(sys.argv[1:], report_to))

"""Producers and consumers on the published client with its default settings, while the nodes restart in turn.

    restart.py STOP_FILE URL URL URL

It pushes until STOP_FILE exists, and then consumes the rest. The exit code is 1 if a push or an ack failed, `consume()` ended,
or a message was not handled exactly once. Leases outlast the run, so a lost ack or an undelivered pop leaves messages missing.
"""

import asyncio
import itertools
import json
import sys
import time
from collections import Counter
from pathlib import Path

from queen import Queen

QUEUE = "restart"
CLIENTS = 3
PRODUCERS = 3
PARTITIONS = 8
DRAIN_S = 30


async def produce(queen, name, stop, pushed, errors):
    for number in itertools.count():
        if stop.exists():
            return
        key = f"{name}-{number}"
        try:
            await queen.queue(QUEUE).partition(str(number % PARTITIONS)).push([{"transactionId": key, "data": key}])
            pushed.add(key)
        except Exception as error:
            errors.append(f"push: {error!r}")
        await asyncio.sleep(0.005)


async def consume(queen, handled, errors):
    async def handle(messages):
        result = await queen.ack(messages, True, {"group": "workers"})
        if not result.get("success"):
            errors.append(f"ack: {result}")
        if not handled:
            print("running")
        handled.update(message["transactionId"] for message in messages)

    try:
        consumer = queen.queue(QUEUE).group("workers").subscription_mode("all")
        await consumer.batch(10).concurrency(2).auto_ack(False).consume(handle)
        errors.append("consume() returned")
    except Exception as error:
        errors.append(f"consume() ended: {error!r}")


async def main(stop, urls):
    clients = [Queen(urls) for _ in range(CLIENTS)]
    await clients[0].queue(QUEUE).config({"lease_time": 3600}).create()
    pushed, handled, errors = set(), Counter(), []
    consumers = [asyncio.create_task(consume(queen, handled, errors)) for queen in clients]
    producers = itertools.product(enumerate(clients), range(PRODUCERS))
    await asyncio.gather(*(produce(queen, f"{at}-{n}", stop, pushed, errors) for (at, queen), n in producers))
    deadline = time.monotonic() + DRAIN_S
    while not pushed <= handled.keys() and time.monotonic() < deadline:
        await asyncio.sleep(0.1)
    for task in consumers:
        task.cancel()
    missing = len(pushed - handled.keys())
    repeated = sum(count > 1 for count in handled.values())
    counts = {"pushed": len(pushed), "missing": missing, "repeated": repeated, "errors": Counter(errors)}
    print(json.dumps(counts))
    return int(bool(missing or repeated or errors or not pushed))


if __name__ == "__main__":
    sys.exit(asyncio.run(main(Path(sys.argv[1]), sys.argv[2:])))

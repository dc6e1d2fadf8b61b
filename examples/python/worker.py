"""Pushes three orders and consumes them with a worker. See docs/workers.md."""

import asyncio
import os
from typing import Any

from queen import Queen

QUEUE = "example-orders"


async def handle(message: dict[str, Any]) -> None:
    print(f"{message['partition']}: order {message['data']['id']}")


async def main() -> None:
    async with Queen(os.environ.get("QUEEN_URL", "http://localhost:6632")) as queen:
        await queen.queue(QUEUE).delete()
        await queen.queue(QUEUE).config({"lease_time": 30}).create()
        for number in (1, 2, 3):
            order = {"transactionId": f"order-{number}", "data": {"id": number}}
            await queen.queue(QUEUE).partition("customer-42").push([order])

        worker = queen.queue(QUEUE).group("billing").subscription_mode("all")
        worker = worker.batch(10).each().renew_lease(True, 10_000)
        # Without limit(), the worker runs until it is stopped.
        await worker.limit(3).consume(handle)


asyncio.run(main())

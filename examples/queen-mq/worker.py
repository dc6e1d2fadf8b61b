"""Pushes three orders and consumes them with a worker. See docs/workers.md."""

import asyncio
import os
import uuid
from typing import Any

import httpx
from queen import Queen

QUEUE = "example-orders"


async def handle(message: dict[str, Any]) -> None:
    print(f"{message['partition']}: order {message['data']['id']}")


async def keep_consuming(worker: Any) -> None:
    while True:
        try:
            await worker.consume(handle)
            return
        except (httpx.TransportError, httpx.HTTPStatusError) as error:
            if isinstance(error, httpx.HTTPStatusError) and error.response.is_client_error:
                raise
            print(f"consume() failed and starts again: {error!r}")
            await asyncio.sleep(1)


async def main() -> None:
    async with Queen(os.environ.get("QUEEN_URL", "http://localhost:6632")) as queen:
        # create() sends a retry limit of 3 unless it is given another.
        await queen.queue(QUEUE).config({"retry_limit": 10}).create()
        run = uuid.uuid4()  # A repeated transactionId would be dropped as a duplicate.
        for number in (1, 2, 3):
            order = {"transactionId": f"order-{run}-{number}", "data": {"id": number}}
            await queen.queue(QUEUE).partition("customer-42").push([order])

        worker = queen.queue(QUEUE).group("billing").batch(10).each().renew_lease(True, 60_000)
        # Without limit(), the worker runs until it is stopped.
        await keep_consuming(worker.limit(3))


if __name__ == "__main__":
    asyncio.run(main())

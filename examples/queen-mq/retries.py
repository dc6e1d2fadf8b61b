"""Retries a failing message with backoff until it becomes a dead letter. See docs/retries.md."""

import asyncio
import os
from typing import Any

from queen import Queen

QUEUE = "example-payments"


async def charge(message: dict[str, Any]) -> None:
    print(f"{message['transactionId']}: attempt {message['deliveryAttempt']}")
    if message["data"]["card"] == "expired":
        raise ValueError("card declined")


async def main() -> None:
    async with Queen(os.environ.get("QUEEN_URL", "http://localhost:6632")) as queen:
        await queen.queue(QUEUE).delete()
        options = {"retry_limit": 2, "retry_delay": 100}
        await queen.queue(QUEUE).config(options).create()
        await queen.queue(QUEUE).push(
            [
                {"transactionId": "payment-1", "data": {"card": "expired"}},
                {"transactionId": "payment-2", "data": {"card": "valid"}},
            ]
        )

        worker = queen.queue(QUEUE).group("billing").batch(1).each()
        await worker.limit(4).consume(charge)

        page = await queen.queue(QUEUE).dlq("billing").get()
        for letter in page["messages"]:
            print(f"dead letter {letter['transactionId']}: {letter['errorMessage']}")


asyncio.run(main())

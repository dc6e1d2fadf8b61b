"""Turns each order into exactly one invoice and keeps a total. See docs/transactions.md."""

import asyncio
import os
from typing import Any

from queen import Queen

ORDERS, INVOICES = "example-sales", "example-invoices"


async def invoice(queen: Queen, order: dict[str, Any]) -> None:
    amount = order["data"]["amount"]
    output = {"transactionId": f"invoice-{order['transactionId']}", "data": {"amount": amount}}
    transaction = queen.transaction()
    transaction.ack(order, "completed", {"consumer_group": "invoicing"})
    transaction.queue(INVOICES).partition(order["partition"]).push([output])
    transaction.kv.incr("example", "revenue", delta=amount, forever=True)
    await transaction.commit()


async def main() -> None:
    async with Queen(os.environ.get("QUEEN_URL", "http://localhost:6632")) as queen:
        for queue in (ORDERS, INVOICES):
            await queen.queue(queue).delete()
            await queen.queue(queue).config({"retry_limit": 10}).create()
        await queen.kv.delete("example", "revenue")
        orders = [{"transactionId": f"order-{n}", "data": {"amount": 10 * n}} for n in (1, 2, 3)]
        await queen.queue(ORDERS).partition("customer-42").push(orders)

        batch = await queen.queue(ORDERS).group("invoicing").batch(10).pop()
        for order in batch:
            await invoice(queen, order)

        # A client that lost the response sends the transaction again.
        try:
            await invoice(queen, batch[0])
        except Exception as error:
            if "rolled back" not in str(error):
                raise
            print("repeated transaction: rolled back")

        for message in await queen.queue(INVOICES).batch(10).commit_on_delivery().pop():
            print(f"{message['transactionId']}: {message['data']['amount']}")
        print(f"revenue: {(await queen.kv.get('example', 'revenue'))['value']}")


asyncio.run(main())

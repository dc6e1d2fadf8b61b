"""The features of the library, as README.md shows them. It expects a broker that has none of its queues yet."""

import asyncio
import os
import signal

from queen_client import AsyncClient, Conflict, DeadLetter, Job, Retry, Transaction

URLS = os.environ.get("QUEEN_URL", "http://localhost:6632")


def read_token() -> str:
    return os.environ.get("QUEEN_TOKEN", "none")


async def produce(client: AsyncClient) -> None:
    retention = {"retentionEnabled": True, "completedRetentionSeconds": 86400}
    await client.configure("payments", {"preset": "recommended"} | retention)
    pushed = await client.push(
        "payments", {"amount": 0}, partition="customer-0", transaction_id="payment-0", headers={"type": "card"}
    )
    await asyncio.gather(*(client.push("payments", {"amount": n}, partition=f"customer-{n}") for n in (1, 2)))
    print(f"first offset: {pushed.offset}")


async def charge(job: Job) -> None:
    if job.data["amount"] == 0:
        raise DeadLetter("nothing to charge")
    if job.attempt == 1:
        raise Retry(delay=0.1)
    job.push("receipts", job.data, partition=job.partition)
    job.incr("shop", "revenue", job.data["amount"], ttl=None)


async def work(client: AsyncClient) -> None:
    worker = client.worker("payments", "billing", charge, concurrency=16, stop_timeout=5, where="data.amount >= 0")
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, worker.stop)
    await worker.run()


async def coordinate(client: AsyncClient) -> None:
    version = await client.kv.put("shop", "cart", {"items": 1}, ttl=3600)
    await client.kv.put("shop", "cart", {"items": 2}, ttl=3600, expect=version)
    try:
        await client.kv.put("shop", "cart", {"items": 3}, ttl=3600, expect=version)
    except Conflict:
        print("the cart has changed")

    if lock := await client.locks.acquire("report", ttl=30, wait=5, renew=True):
        async with lock:
            writes = Transaction()
            writes.guard(lock)
            writes.push("reports", {"day": "2026-01-31"})
            await client.commit(writes)

    await client.timers.schedule("reminders", "order-17", {"order": 17}, delay=3600)
    await client.timers.schedule("reports", "daily", {}, cron="0 6 * * *", timezone="Europe/Rome")
    await client.timers.cancel("reminders", "order-17")

    async for letter in client.dead_letters.iterate("payments"):
        print(f"{letter.transaction_id}: {letter.error}")
    await client.dead_letters.replay_all("payments", failed_group_only=True)

    queues = await client.request("GET", "/api/v1/resources/queues")
    print(f"reports exists: {any(queue['name'] == 'reports' for queue in queues['queues'])}")


async def is_billed(client: AsyncClient) -> bool:
    revenue = await client.kv.get("shop", "revenue")
    return revenue is not None and revenue.value == 3 and bool(await client.dead_letters.list("payments"))


async def main() -> None:
    async with AsyncClient(URLS, read_token) as client:
        await produce(client)
        working = asyncio.create_task(work(client))
        while not working.done() and not await is_billed(client):
            await asyncio.sleep(0.05)
        signal.raise_signal(signal.SIGTERM)
        await working
        await coordinate(client)


asyncio.run(main())

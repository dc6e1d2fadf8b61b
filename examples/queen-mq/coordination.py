"""Uses compare-and-set, a lock and a timer. See docs/kv-locks-timers.md."""

import asyncio
import os

from queen import Queen

REMINDERS = "example-reminders"


async def main() -> None:
    async with Queen(os.environ.get("QUEEN_URL", "http://localhost:6632")) as queen:
        await queen.queue(REMINDERS).delete()
        await queen.queue(REMINDERS).config({"retry_limit": 10}).create()

        cart = await queen.kv.put("example", "cart", {"items": 1}, ttl_seconds=3600)
        for items in (2, 3):
            result = await queen.kv.put(
                "example", "cart", {"items": items}, ttl_seconds=3600, expect=cart["version"]
            )
            print(f"set items to {items}: {'applied' if result['applied'] else 'conflict'}")

        lock = queen.lock("example-report", ttl_seconds=30)
        if await lock.acquire():
            try:
                transaction = queen.transaction().guard(lock)
                transaction.kv.put("example", "report", "done", ttl_seconds=3600)
                result = await transaction.commit()
                print(f"guarded write: {'committed' if result['success'] else 'lock lost'}")
            finally:
                await lock.release()

        await queen.timers.schedule(REMINDERS, "order-17", {"order": 17}, delay_ms=200)
        for message in await queen.queue(REMINDERS).wait(True).commit_on_delivery().pop():
            print(f"reminder for order {message['data']['order']}")


asyncio.run(main())

"""Rule L1: the block of a lock renews it, and raises if it was lost."""

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
from both import in_thread
from conftest import PATIENCE, Clock

from queen_client import AsyncClient, Conflict, Lock, _permits

pytestmark = pytest.mark.anyio


@asynccontextmanager
async def block(lock: Any) -> AsyncIterator[None]:
    """The `with` block of either client's lock."""
    if isinstance(lock, Lock):
        await in_thread(lock.__enter__)
        yield
        await in_thread(lock.__exit__, None, None, None)
    else:
        async with lock:
            yield


async def take_away(admin: AsyncClient, name: str, lock: Any) -> None:
    release = {"op": "release", "name": name, "slot": 0, "token": lock.token}
    await admin.request("POST", "/api/v1/locks", json=[release])


async def wait_for(condition: Callable[[], bool]) -> None:
    async with asyncio.timeout(PATIENCE):
        while not condition():
            await asyncio.sleep(0.02)


async def test_a_block_renews_its_lock_and_an_earlier_guard_follows(connect: Any, queue: str) -> None:
    client = connect()
    lock = await client.locks.acquire(queue, ttl=6)
    first, writes = lock.token, client.transaction()
    writes.guard(lock)
    writes.put("test", queue, 1, ttl=60)
    async with block(lock):
        await wait_for(lambda: lock.token > first or lock.is_lost)
        assert not lock.is_lost
        await client.commit(writes)


async def test_a_block_raises_if_its_lock_was_lost(connect: Any, admin: AsyncClient, queue: str) -> None:
    lock = await connect().locks.acquire(queue, ttl=6)
    with pytest.raises(Conflict, match="before the end of its block"):
        async with block(lock):
            await take_away(admin, queue, lock)
            await wait_for(lambda: lock.is_lost)


async def test_a_late_block_starts_only_with_the_lock(
    connect: Any, admin: AsyncClient, queue: str, monkeypatch: pytest.MonkeyPatch, clock: Clock
) -> None:
    monkeypatch.setattr(_permits, "monotonic", clock)
    held, lost = [await connect().locks.acquire(queue + suffix, ttl=600) for suffix in "ab"]
    await take_away(admin, queue + "b", lost)
    clock.advance(500)
    async with block(held):
        assert not held.is_lost
    with pytest.raises(Conflict, match="before the start of its block"):
        async with block(lost):
            pytest.fail("the block has started")

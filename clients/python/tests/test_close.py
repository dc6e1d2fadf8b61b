"""Rule P6: closing reports the failures that nobody has read."""

import asyncio

import pytest

from queen_client import AsyncClient, Client, Invalid

TOO_LONG = "x" * 5000


def test_a_block_raises_only_what_is_unread(url: str, queue: str) -> None:
    with pytest.raises(Invalid, match="1 of the submitted") as failed, Client(url) as client:
        assert client.submit(queue, 1, partition=TOO_LONG, transaction_id="read").exception()
        client.submit(queue, 2, partition=TOO_LONG, transaction_id="unread")
    assert failed.value.transaction_id == "unread"
    client.close()


def test_a_block_keeps_its_own_exception(url: str, queue: str) -> None:
    with pytest.raises(KeyError), Client(url) as client:
        client.submit(queue, 1, partition=TOO_LONG)
        raise KeyError


def test_a_flush_reads_the_failures(url: str, queue: str) -> None:
    with Client(url) as client:
        client.submit(queue, 1, partition=TOO_LONG)
        with pytest.raises(Invalid):
            client.flush()


def test_awaiting_a_finished_future_reads_it(url: str, queue: str) -> None:
    async def main() -> None:
        async with AsyncClient(url) as client:
            pushed = await client.submit(queue, 1, partition=TOO_LONG)
            await asyncio.wait([pushed])
            with pytest.raises(Invalid):
                await pushed

    asyncio.run(main())


def test_a_failure_outlasts_its_event_loop(url: str, queue: str) -> None:
    client = AsyncClient(url)
    asyncio.run(client.submit(queue, 1, partition=TOO_LONG))
    with pytest.raises(Invalid, match="1 of the submitted"):
        asyncio.run(client.close())

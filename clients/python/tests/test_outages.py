"""Rules R3, P5 and P7: pushes while a node fails or hangs."""

import asyncio
import socket

import pytest
from conftest import PATIENCE, answer, drop_response, stored, until

from queen_client import Unavailable

pytestmark = pytest.mark.anyio

OUTAGE = answer(503, {"error": "this cluster is a standby", "code": "standby"})


def forward(seen, forward):
    return forward()


async def test_pushes_behind_a_failed_one_fail_too(connect, proxy, admin, queue, clock):
    client, proxy.hook = connect(proxy.url, deadline=600), OUTAGE
    created = await client.submit(queue, "created", partition="order")
    await until(lambda: proxy.requests("push"))
    clock.advance(400)
    paid = await client.submit(queue, "paid", partition="order")
    other = await client.submit(queue, "other", partition="other")
    clock.advance(400)
    with pytest.raises(Unavailable):
        await asyncio.wait_for(created, PATIENCE)
    proxy.hook = forward
    await client.push(queue, "created", partition="order")
    with pytest.raises(Unavailable, match="an earlier push") as failed:
        await paid
    assert not failed.value.may_have_taken_effect
    await client.push(queue, "paid", partition="order", transaction_id=failed.value.transaction_id)
    await other
    assert await stored(admin, queue) == {"order": ["created", "paid"], "other": ["other"]}


async def test_an_error_has_the_generated_id_for_a_repetition(connect, proxy, admin, queue, clock):
    async def lose_response(seen, forward):
        await drop_response(seen, forward)
        clock.advance(600)

    client = connect(proxy.url)
    proxy.once("push", lose_response)
    with pytest.raises(Unavailable) as failed:
        await client.push(queue, 1)
    assert failed.value.may_have_taken_effect
    assert (await client.push(queue, 1, transaction_id=failed.value.transaction_id)).duplicate
    assert await stored(admin, queue) == {"Default": [1]}


async def test_a_push_that_is_cancelled_in_the_buffer_is_not_stored(connect, proxy, admin, queue):
    client, proxy.hook = connect(proxy.url), OUTAGE
    await client.submit(queue, "first")
    await until(lambda: proxy.requests("push"))
    cancelled, last = await client.submit(queue, "cancelled"), await client.submit(queue, "last")
    cancelled.cancel()
    # The cancellation reaches a thread's future in the loop's next turn.
    await asyncio.sleep(0)
    proxy.hook = forward
    await last
    assert await stored(admin, queue) == {"Default": ["first", "last"]}


async def test_the_second_url_is_tried_when_the_first_hangs(connect, url, queue):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        urls = [f"http://127.0.0.1:{silent.getsockname()[1]}", url]
        # The deadline is shorter than the default timeout of an attempt.
        pushed, entry = await asyncio.gather(
            connect(urls, deadline=4).push(queue, 1), connect(urls, deadline=4).kv.get("test", queue)
        )
    assert (pushed.offset, entry) == (0, None)

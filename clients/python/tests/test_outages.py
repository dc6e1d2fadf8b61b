"""Rules R3, P5 and P7: pushes while a node fails or hangs."""

import asyncio

import pytest
from conftest import PATIENCE, answer, drop_response, stored, until

from queen_client import Forbidden, Unavailable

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


async def test_a_flush_reports_failed_submits_once(connect, proxy, queue):
    client, proxy.hook = connect(proxy.url), answer(403, {"error": "no", "code": "forbidden"})
    pushes = [await client.submit(queue, n, transaction_id=f"m{n}") for n in range(3)]
    with pytest.raises(Forbidden, match="3 of the submitted") as failed:
        await client.flush()
    assert (failed.value.transaction_id, failed.value.status) == ("m0", 403)
    await asyncio.gather(*pushes, return_exceptions=True)
    await client.flush()


@pytest.mark.parametrize("method", ["push", "push_later"])
async def test_the_retry_after_of_one_queue_holds_up_no_other(connect, proxy, queue, method):
    def write(queue, **options):
        return getattr(client, method)(queue, 1, **options, **({"delay": 600} if method == "push_later" else {}))

    client, usual = connect(proxy.url, deadline=PATIENCE), proxy.hook
    refuse = answer(503, {"error": "no key", "code": "retry"}, retry_after="600")
    proxy.hook = lambda seen, forward: refuse(seen, forward) if b"-refused" in seen.body else forward()
    waiting = []
    for partition in "first", "second":
        waiting.append(asyncio.ensure_future(write(f"{queue}-refused", partition=partition)))
        await until(lambda it=partition: any(it.encode() in seen.body for seen in proxy.seen))
    await write(queue)
    assert not any(call.done() for call in waiting)
    proxy.hook = usual
    await asyncio.gather(*waiting)

"""Rules R1 to R7."""

import asyncio
import socket

import httpx
import pytest
from conftest import PATIENCE, answer, drop_response, until

from queen_client import AsyncClient, Conflict, Forbidden, Invalid, NotFound, Unauthorized, Unavailable

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize(
    "hook",
    [
        answer(502, "Bad Gateway"),
        answer(404, "<h1>Not Found</h1>"),
        answer(200, "<h1>Maintenance</h1>"),
        answer(200, {"ok": True}),
        answer(307, "", location="/elsewhere"),
        answer(503, {"error": "timeout", "code": "no_leader"}, retry_after="3600"),
    ],
)
async def test_a_transient_failure_moves_to_the_next_url(proxy, url, queue, hook):
    proxy.hook = hook
    async with AsyncClient([proxy.url, url], timeout=PATIENCE) as client:
        assert [(await client.push(queue, n)).offset for n in range(2)] == [0, 1]
    assert [seen.path for seen in proxy.seen] == ["/api/v1/push"]


async def test_429_is_repeated_on_the_same_url_after_retry_after(proxy, url, queue):
    proxy.once("push", answer(429, {"error": "overloaded"}, retry_after="0.3"))
    async with AsyncClient([proxy.url, url], timeout=PATIENCE) as client:
        await client.push(queue, 1)
    first, second = proxy.seen
    assert second.at - first.at >= 0.3


async def test_a_refused_connection_had_no_effect(queue, clock, caplog):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        async with AsyncClient(f"http://127.0.0.1:{unused.getsockname()[1]}", timeout=PATIENCE) as client:
            call = asyncio.create_task(client.kv.incr("test", queue, ttl=60))
            await until(lambda: "ConnectError" in caplog.text)
            clock.advance(61)
            with pytest.raises(Unavailable) as failed:
                await call
    assert not failed.value.may_have_taken_effect


@pytest.mark.parametrize(
    "status, kind", [(400, Invalid), (401, Unauthorized), (403, Forbidden), (404, NotFound), (409, Conflict)]
)
async def test_the_text_of_an_error_does_not_choose_its_type(client, proxy, queue, status, kind):
    proxy.hook = answer(status, {"error": "connection timeout", "code": "some_code", "detail": "order-timeouts"})
    with pytest.raises(kind, match="order-timeouts") as failed:
        await client.push(queue, 1)
    assert (failed.value.status, failed.value.code, len(proxy.seen)) == (status, "some_code", 1)


async def test_concurrent_requests_share_a_token_and_its_renewal(proxy, queue):
    tokens, valid = [], {"token-1"}

    async def fetch():
        tokens.append(f"token-{len(tokens) + 1}")
        if len(tokens) == 2:
            raise OSError("the identity provider is down")
        return tokens[-1]

    async def check(seen, forward):
        is_valid = seen.headers["authorization"].removeprefix("Bearer ") in valid
        return await forward() if is_valid else httpx.Response(401, json={"error": "Token has expired"})

    proxy.hook = check
    async with AsyncClient(proxy.url, fetch, timeout=PATIENCE) as client:
        await asyncio.gather(*(client.kv.get("test", queue) for _ in range(5)))
        assert len(tokens) == 1
        valid = {"token-3"}
        await asyncio.gather(*(client.kv.get("test", queue) for _ in range(5)))
        assert len(tokens) == 3
        valid = set()
        with pytest.raises(Unauthorized):
            await client.kv.get("test", queue)
        assert len(tokens) == 4


async def test_a_warning_is_logged_once(client, queue, caplog):
    for _ in range(2):
        await client.configure(queue, {"leasetime": 5})
    assert caplog.text.count("did you mean leaseTime") == 1


async def test_a_write_is_applied_once_after_a_lost_response(client, proxy, queue):
    proxy.once("transaction", drop_response)
    assert await client.kv.incr("test", queue, ttl=60) == 1
    proxy.once("locks", drop_response)
    lock = await client.locks.acquire(queue, ttl=600)
    proxy.once("locks", drop_response)
    assert await lock.renew()


async def test_a_raw_write_is_not_repeated_unless_it_is_repeatable(client, proxy, queue):
    proxy.once("configure", drop_response)
    with pytest.raises(Unavailable) as failed:
        await client.request("POST", "/api/v1/configure", json={"queue": queue})
    assert failed.value.may_have_taken_effect and len(proxy.seen) == 1
    proxy.once("configure", drop_response)
    assert (await client.request("POST", "/api/v1/configure", json={"queue": queue}, repeatable=True))["configured"]


@pytest.mark.parametrize("urls", [[], "localhost:6632", "ftp://localhost", "http://", "http://user:secret@localhost"])
def test_an_invalid_url_is_refused(urls):
    with pytest.raises(Invalid):
        AsyncClient(urls)

"""Rules R1 to R7."""

import asyncio
import socket

import httpx
import pytest
from conftest import PATIENCE, drop_response, until

from queen_client import AsyncClient, Invalid, Unauthorized, Unavailable

pytestmark = pytest.mark.anyio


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


async def test_a_raw_write_is_not_repeated_unless_it_is_repeatable(client, proxy, queue):
    proxy.once("configure", drop_response)
    with pytest.raises(Unavailable) as failed:
        await client.request("POST", "/api/v1/configure", json={"queue": queue})
    assert failed.value.may_have_taken_effect and len(proxy.requests("configure")) == 1
    proxy.once("configure", drop_response)
    assert (await client.request("POST", "/api/v1/configure", json={"queue": queue}, repeatable=True))["configured"]


@pytest.mark.parametrize("urls", [[], "localhost:6632", "ftp://localhost", "http://", "http://user:secret@localhost"])
def test_an_invalid_url_is_refused(urls):
    with pytest.raises(Invalid):
        AsyncClient(urls)

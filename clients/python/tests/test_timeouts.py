"""Rules R3 and P7: callers that give up."""

import asyncio
import socket
import ssl
import tracemalloc
from contextlib import suppress

import pytest
from conftest import PATIENCE, Gate

from queen_client import AsyncClient, Client, _blocking, _transport

pytestmark = pytest.mark.anyio


@pytest.fixture
def frozen():
    """The address of a server for which only the kernel responds."""
    with socket.create_server(("127.0.0.1", 0), backlog=1024) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


async def repeat_until_answered(call):
    async with asyncio.timeout(PATIENCE):
        while True:
            with suppress(TimeoutError):
                return await asyncio.wait_for(call(), 0.3)


@pytest.mark.parametrize("is_push", [False, True])
async def test_calls_that_time_out_leave_a_frozen_node(frozen, url, queue, is_push):
    async with AsyncClient([f"http://{frozen}", url], timeout=2 * PATIENCE, deadline=600) as client:
        await repeat_until_answered(lambda: client.push(queue, 1) if is_push else client.kv.get("test", queue))


async def test_pushes_that_time_out_during_the_handshake_leave_a_frozen_node(frozen, url, queue):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    async with AsyncClient([f"https://{frozen}", url], timeout=1, tls=tls) as client:
        await repeat_until_answered(lambda: client.push(queue, 1))


async def test_a_cancellation_does_not_leave_a_healthy_node(proxy, url, queue, monkeypatch):
    monkeypatch.setattr(_transport, "_SEARCH_TIMEOUT", PATIENCE)
    proxy.once("kv", gate := Gate())
    async with AsyncClient([proxy.url, url], timeout=PATIENCE) as client:
        call = asyncio.create_task(client.kv.get("test", queue))
        await gate.reached.wait()
        call.cancel()
        await asyncio.wait([call])
        for _ in range(5):
            await client.kv.get("test", queue)
    assert len(proxy.requests("kv")) == 6


async def test_withdrawn_pushes_are_freed_while_a_request_hangs(connect, proxy, queue):
    client = connect(proxy.url, timeout=PATIENCE)
    proxy.once("push", gate := Gate())
    first = await client.submit(queue, "first")
    await gate.reached.wait()
    second = await client.submit(queue, "second")
    tracemalloc.start()
    try:
        for _ in range(100):
            (await client.submit(queue, "x" * 50_000)).cancel()
        await asyncio.sleep(0)
        assert tracemalloc.get_traced_memory()[0] < 1 << 20
    finally:
        tracemalloc.stop()
        gate.open.set()
    assert [it.offset for it in (await first, await second, await client.push(queue, "third"))] == [0, 1, 2]


async def test_a_probe_ends_an_attempt_that_is_still_connecting(connect, frozen, url, queue):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client = connect([f"https://{frozen}", url], timeout=2 * PATIENCE, deadline=600, tls=tls)
    await asyncio.wait_for(client.push(queue, 1), PATIENCE)


def test_a_connection_that_is_aborted_after_its_response_is_not_reused(url, monkeypatch):
    """A poll's end or a renewal can be aborted while its thread waits for the runtime's lock."""

    async def abort_late(connection, request, timeout):
        response = await exchange(connection, request, timeout)
        connection.abort()
        return response

    exchange = _blocking._Connection.exchange
    monkeypatch.setattr(_blocking._Connection, "exchange", abort_late)
    monkeypatch.setattr(_blocking, "_FRESH", PATIENCE)
    with Client(url, timeout=PATIENCE) as client:
        for _ in range(2):
            client.request("GET", "/health", repeatable=False)

"""One client in several processes, event loops and threads."""

import asyncio
import threading

import pytest
from both import in_thread
from conftest import exit_code, stored

from queen_client import AsyncClient, Client

pytestmark = pytest.mark.anyio

PUSH = {
    "sync": """
        client = Client(url, deadline=20)
        def push(partition, data):
            client.push(queue, data, partition=partition)
    """,
    "async": """
        client = AsyncClient(url, deadline=20)
        def push(partition, data):
            asyncio.run(client.push(queue, data, partition=partition))
    """,
}
HEAD = """
    import asyncio, os, signal, sys
    from queen_client import AsyncClient, Client
    url, queue = os.environ["QUEEN_URL"], os.environ["QUEUE"]
"""


async def test_a_client_that_was_used_before_a_fork(programs, admin, queue, kind):
    forks = """
        push("shared", "before")
        for _ in range(2):
            if os.fork() == 0:
                signal.alarm(50)
                for n in range(5):
                    push("shared", "child")
                sys.exit()
        for n in range(5):
            push("parent", n)
        assert [os.wait()[1], os.wait()[1]] == [0, 0]
    """
    program = programs.script(HEAD, PUSH[kind], forks)
    assert await exit_code(program) == 0
    # Equal generated IDs would be deduplicated in the shared partition.
    assert await stored(admin, queue) == {"shared": ["before"] + ["child"] * 10, "parent": list(range(5))}


async def test_a_child_does_not_send_the_buffer_of_its_parent(programs, admin, queue):
    await admin.configure(queue, {"dedupWindowSeconds": 0})
    forks = """
        for n in range(200):
            client.submit(queue, n)
        if os.fork() == 0:
            signal.alarm(50)
            push("child", 1)
            client.close()
            sys.exit()
        assert os.wait()[1] == 0
    """
    assert await exit_code(programs.script(HEAD, PUSH["sync"], forks)) == 0
    assert await stored(admin, queue) == {"Default": list(range(200)), "child": [1]}


async def test_asyncio_run_several_times(url, admin, queue, caplog):
    client = AsyncClient(url, deadline=20)

    async def use(n):
        await client.kv.incr("test", queue, ttl=600)
        return (await client.push(queue, n)).offset

    assert [await in_thread(asyncio.run, use(n)) for n in range(3)] == [0, 1, 2]
    assert (await admin.kv.get("test", queue)).value == 3
    assert caplog.messages == []


def test_a_lone_sync_call_starts_no_thread_and_no_event_loop(url, queue, monkeypatch):
    started = []
    with Client(url) as client, monkeypatch.context() as patch:
        start = threading.Thread.start
        patch.setattr(threading.Thread, "start", lambda thread: (started.append(thread), start(thread)))
        assert client.push(queue, 1).offset == 0
        assert client.kv.incr("test", queue, ttl=600) == 1
        assert started == []

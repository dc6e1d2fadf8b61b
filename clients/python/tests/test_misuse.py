"""Refused commits, and handlers that misbehave."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from conftest import PATIENCE, answer, consume, run

import queen_client
from queen_client import Client, Invalid, Retry

pytestmark = pytest.mark.anyio


async def test_a_commit_that_the_cluster_is_too_old_for_fails_no_message(client, proxy, queue):
    async def handle(job):
        job.push(f"{queue}-out", 1)

    old = answer(400, {"error": "upgrade", "code": "cluster_version"})
    proxy.hook = lambda seen, forward: old(seen, forward) if "/transaction" in seen.path else forward()
    await client.push(queue, 1)
    with pytest.raises(Invalid):
        await run(client.worker(queue, "g", handle))
    assert proxy.requests("ack") == []
    assert not any("idempotencyKey" in seen.json for seen in proxy.requests("transaction"))


async def test_odd_failures_fail_only_their_message(client, queue):
    class Unprintable(Exception):
        def __str__(self):
            raise ValueError

    async def handle(job):
        if job.data == "delay":
            raise Retry(90 * 86400)
        if job.data == "close":
            await client.close()
        if job.data != "last":
            raise Unprintable if job.data == "text" else BaseException
        worker.stop()

    await client.configure(queue, {"retryLimit": 0})
    for data in ("delay", "close", "text", "base", "last"):
        await client.push(queue, data)
    worker = client.worker(queue, "g", handle, lease=600)
    await run(worker)
    errors = {letter.data: letter.error.split(":")[0] for letter in await client.dead_letters.list(queue)}
    assert errors == {"delay": "Invalid", "close": "RuntimeError", "text": "Unprintable", "base": "BaseException"}


async def test_a_plain_handler_ends_an_async_worker(client, queue):
    await client.push(queue, 1)
    with pytest.raises(Invalid, match="must be an async function"):
        await run(client.worker(queue, "g", lambda job: None))


def test_a_second_interrupt_does_not_wait_for_a_thread(url, queue):
    program = f"""
import threading
from queen_client import Client
def handle(job):
    print("started", flush=True)
    threading.Event().wait()
with Client({url!r}) as client:
    worker = client.worker({queue!r}, "g", handle, lease=600)
    stop = worker.stop
    worker.stop = lambda: (stop(), print("stopping", flush=True))
    worker.run()
"""
    with Client(url) as client:
        client.push(queue, 1)
    # A shell that starts the tests in the background makes them ignore SIGINT.
    program = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)" + program
    path = os.pathsep.join([str(Path(queen_client.__file__).parent.parent), *sys.path])
    command, env = [sys.executable, "-c", program], os.environ | {"PYTHONPATH": path}
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as process:
        try:
            for line in ("started\n", "stopping\n"):
                assert process.stdout.readline() == line
                process.send_signal(signal.SIGINT)
            assert process.wait(PATIENCE) != 0
        finally:
            process.kill()


async def test_a_generator_is_no_handler(url, connect, queue):
    def plain(job):
        yield job

    async def asynchronous(job):
        yield job

    with Client(url) as own:
        for handler in plain, asynchronous:
            with pytest.raises(Invalid, match="generator"):
                own.worker(queue, "g", handler)
    client = connect()
    await client.configure(queue, {"retryLimit": 0})
    await client.push(queue, 1)
    await consume(client, queue, 1, plain)
    assert "generator" in (await client.dead_letters.list(queue))[0].error

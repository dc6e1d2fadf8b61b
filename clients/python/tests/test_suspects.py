"""Rule W11: a message that may have killed a process runs alone."""

import asyncio
import threading

import httpx
import pytest
from conftest import PATIENCE, dead_letters, until, working

pytestmark = pytest.mark.anyio

HEAD = """
    import asyncio, os, signal, time
    from queen_client import AsyncClient, Client
    url, queue = os.environ["QUEEN_URL"], os.environ["QUEUE"]
    # The handlers that are popped with the fatal job are still running when it kills the process.
    SECONDS = 0.1

    def end(job):
        if job.data == "fatal":
            os.kill(os.getpid(), signal.SIGKILL)
        job.incr("test", queue, ttl=600)
"""
APPS = {
    "sync": """
        def handle(job):
            time.sleep(0 if job.data == "fatal" else SECONDS)
            end(job)

        Client(url).worker(queue, "g", handle, concurrency=8, lease=2).run()
    """,
    "async": """
        async def handle(job):
            await asyncio.sleep(0 if job.data == "fatal" else SECONDS)
            end(job)

        asyncio.run(AsyncClient(url).worker(queue, "g", handle, concurrency=8, lease=2).run())
    """,
}


async def test_one_job_that_kills_the_process_gives_one_dead_letter(programs, admin, queue, kind):
    async def completed():
        entry = await admin.kv.get("test", queue)
        return entry.value if entry else 0

    await admin.configure(queue, {"maxDeliveries": 2})
    for n in range(8):
        await admin.push(queue, "fatal" if n == 3 else n, partition=f"p{n}")
    program = programs.script(HEAD, APPS[kind])
    async with asyncio.timeout(PATIENCE):
        while len(await admin.dead_letters.list(queue)) + await completed() < 8:
            if program.has_ended():
                program = programs.script(HEAD, APPS[kind])
            await asyncio.sleep(0.05)
    assert [letter.data for letter in await dead_letters(admin, queue, 1)] == ["fatal"]
    assert await completed() == 7


async def test_a_suspect_waits_for_running_handlers_and_nothing_starts_beside_it(connect, kind, proxy, admin, queue):
    events, gates = [], {name: threading.Event() for name in ("running", "suspect", "later")}

    async def mark(seen, forward):
        response = await forward()
        if b'"data":"suspect"' not in response.content:
            return response
        body = response.json()
        body.get("next", body)["suspect"] = True
        events.append("suspect arrives")
        return httpx.Response(200, json=body)

    def handle(job):
        events.append(f"{job.data} starts")
        gates[job.data].wait(PATIENCE)
        events.append(f"{job.data} ends")

    async def handle_async(job):
        events.append(f"{job.data} starts")
        await until(gates[job.data].is_set)
        events.append(f"{job.data} ends")

    def renewals():
        return len(proxy.requests("lease"))

    proxy.hook = mark
    worker = connect(proxy.url).worker(queue, "g", handle if kind == "sync" else handle_async, concurrency=4, lease=3)
    await admin.push(queue, "running", partition="a")
    async with working(worker):
        await until(lambda: events)
        await admin.push(queue, "suspect", partition="b")
        await until(lambda: "suspect arrives" in events)
        await admin.push(queue, "later", partition="c")
        # By its next renewal, the worker has had time to start either of them.
        before = renewals()
        await until(lambda: renewals() > before)
        for gate in gates.values():
            gate.set()
        await until(lambda: "later ends" in events)
    assert events == [
        *("running starts", "suspect arrives", "running ends"),
        *("suspect starts", "suspect ends", "later starts", "later ends"),
    ]

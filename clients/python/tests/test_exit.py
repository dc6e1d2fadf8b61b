"""Submitted pushes when the program ends without closing its client."""

import pytest
from conftest import answer, exit_code, stored

pytestmark = pytest.mark.anyio

HEAD = """
    import asyncio, atexit, multiprocessing, os
    from queen_client import AsyncClient, Client
    url, queue = os.environ["QUEEN_URL"], os.environ["QUEUE"]

    def submit():
        client = Client(url)
        for n in range(100):
            client.submit(queue, n)

    async def submit_async(client=None):
        client = client or AsyncClient(url)
        for n in range(100):
            await client.submit(queue, n)
"""
ENDINGS = {
    "sync": "submit()",
    "sync in atexit": "atexit.register(submit)",
    "sync in multiprocessing": "multiprocessing.get_context('fork').Process(target=submit).start()",
    "async with a global client": "client = AsyncClient(url); asyncio.run(submit_async(client))",
    "async with a local client": "asyncio.run(submit_async())",
    "async without a shutdown": "loop = asyncio.new_event_loop(); loop.run_until_complete(submit_async())",
}


@pytest.mark.parametrize("ending", ENDINGS)
async def test_submitted_pushes_are_stored(programs, admin, queue, ending):
    program = programs.script(HEAD, ENDINGS[ending])
    assert (await exit_code(program), program.errors()) == (0, "")
    assert await stored(admin, queue) == {"Default": list(range(100))}


@pytest.mark.parametrize("ending", ["sync", "async with a local client"])
async def test_refused_pushes_are_reported(programs, proxy, ending):
    proxy.hook = answer(403, {"error": "no grant for the queue", "code": "forbidden"})
    program = programs.script(HEAD, ENDINGS[ending], QUEEN_URL=proxy.url)
    await exit_code(program)
    lines = program.errors().splitlines()
    assert lines and all(line.endswith("failed: no grant for the queue") for line in lines)
    assert sum(int(line.split()[0]) for line in lines) == 100


async def test_pushes_that_a_closed_loop_leaves_behind_are_reported(programs):
    program = programs.script(HEAD, ENDINGS["async without a shutdown"], "loop.close()")
    await exit_code(program)
    assert "100 pushes have no result" in program.errors()


async def test_a_closed_client_leaves_no_task_in_its_loop(programs):
    source = """
        async def main():
            async with AsyncClient(url) as client:
                await client.push(queue, 1)

        loop = asyncio.new_event_loop()
        loop.run_until_complete(main())
        assert not asyncio.all_tasks(loop)
        loop.close()
    """
    program = programs.script(HEAD, source)
    assert (await exit_code(program), program.errors()) == (0, "")

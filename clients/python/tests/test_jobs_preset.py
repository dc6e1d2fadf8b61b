"""The program examples/mail.py, whose only set-up is the preset `jobs`."""

import asyncio
from pathlib import Path

import pytest
from conftest import PATIENCE, logged, until

from queen_client.testing import running_broker

pytestmark = pytest.mark.anyio

PROGRAM = Path(__file__).parents[1] / "examples/mail.py"

# Takes the place of the program's handler, and pushes the 400 jobs before its worker starts.
HANGING = """
    import threading
    from concurrent.futures import ThreadPoolExecutor

    def push(n):
        client.push("mail", {"n": n}, key="acme", spread=True, transaction_id=f"job-{n}")

    def send(job):
        if job.data.get("n", 1) % 20 == 0:
            threading.Event().wait()
        job.incr("sent", "healthy", int("n" in job.data), ttl=None)

    list(ThreadPoolExecutor(16).map(push, range(400)))
"""


@pytest.fixture
def url():
    with running_broker() as url:
        yield url


async def test_the_program_runs_both_jobs_without_a_warning(programs):
    program = programs.start(str(PROGRAM))
    await until(lambda: sorted(program.lines()) == ["{'step': 1}", "{'to': 'ada'}"])
    assert "preset" not in program.errors()


async def test_all_380_healthy_jobs_complete_beside_20_that_hang(programs, admin):
    *set_up, worker = PROGRAM.read_text().splitlines()
    assert "concurrency=8" in worker
    programs.script("\n".join([*set_up, HANGING, worker.replace("concurrency=8", "concurrency=32")]))
    # The counter is committed with each ack.
    async with asyncio.timeout(PATIENCE):
        while (entry := await admin.kv.get("sent", "healthy")) is None or entry.value < 380:
            await asyncio.sleep(0.05)
    assert entry.value == 380


async def test_existing_limits_stay_with_a_warning(admin, caplog):
    await admin.configure_keys("mail", separator=":")
    options = await admin.configure("mail", {"preset": "jobs"})
    assert (options["preset"], options["unorderedSpread"]) == ("recommended", True)
    assert await admin.request("GET", "/api/v1/limits/mail") == {"perKey": {"separator": ":"}}
    assert any("keeps the queue's existing limits" in text for text in logged(caplog))

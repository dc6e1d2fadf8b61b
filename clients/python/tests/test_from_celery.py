"""The application of docs/from-celery.md, run as that guide says."""

import shutil
from pathlib import Path

import pytest
from conftest import exit_code, until

from queen_client.testing import running_broker

pytestmark = pytest.mark.anyio


@pytest.fixture
def url():
    with running_broker() as url:
        yield url


async def test_the_application(programs, admin):
    shutil.copytree(Path(__file__).parents[1] / "examples/from_celery", programs.directory, dirs_exist_ok=True)
    runner = programs.start("-m", "queen_client", "tasks:worker", "--processes", "2")
    sender = programs.start("send.py")
    assert await exit_code(sender) == 0
    assert sender.lines() == ["gross: 12.00", "failed: nothing to invoice"]
    await until(lambda: {"to ada: You owe 12.00", "to ada: Please pay"} <= set(runner.lines()))
    runner.process.terminate()
    assert await exit_code(runner) == 0
    assert await admin.timers.cancel("emails", "report")


async def test_no_unordered_job_waits_behind_a_retry(programs):
    shutil.copytree(Path(__file__).parents[1] / "examples/from_celery", programs.directory, dirs_exist_ok=True)
    program = programs.script("""
        from concurrent.futures import ThreadPoolExecutor
        from queen_client import Retry
        from tasks import client

        def handle(job):
            if job.data == "waits":
                raise Retry(3600)
            done.append(job)
            if len(done) == 100:
                worker.stop()

        client.configure("jobs", {"preset": "jobs"})
        jobs = ["waits"] * 300 + ["healthy"] * 100
        list(ThreadPoolExecutor(16).map(lambda data: client.push("jobs", data, spread=True), jobs))
        done, worker = [], client.worker("jobs", "g", handle, concurrency=16)
        worker.run()
    """)
    assert await exit_code(program) == 0

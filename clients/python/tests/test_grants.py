"""Rule W12: jobs whose writes the token does not allow."""

import os
import subprocess

import pytest
from conftest import consume, dead_letters, run, stored, working

from queen_client import Forbidden, JobKind
from queen_client.testing import running_broker

pytestmark = pytest.mark.anyio

SETTINGS = {"JWT_ENABLED": "true", "JWT_SECRET": "a secret that only these tests use"}


@pytest.fixture(scope="module")
def url():
    with running_broker(**SETTINGS) as url:
        yield url


def token(*arguments):
    command = [os.environ["QUEEN_BIN"], "token", "create", "--subject", "test", *arguments]
    return subprocess.check_output(command, env=SETTINGS, text=True).strip()


@pytest.fixture
async def admin(connect, queue):
    admin = connect(token=token("--role", "admin"))
    await admin.configure(queue, {"retryLimit": 0})
    return admin


@pytest.fixture
async def limited(connect, queue):
    return connect(token=token("--grant", f"consume queue={queue}", "--grant", f"produce queue={queue}-allowed"))


@pytest.mark.parametrize("concurrency", [1, 8])
async def test_a_missing_grant_stops_the_worker_and_fails_no_message(admin, limited, queue, concurrency):
    for n in range(8):
        await admin.push(queue, n, partition=f"p{n}")
    worker = limited.worker(queue, "g", lambda job: job.push("forbidden", 1), concurrency=concurrency, lease=600)
    with pytest.raises(Forbidden):
        await run(worker)
    assert await admin.dead_letters.list(queue) == []
    # They have been released, because their leases would outlast the test.
    assert sorted(job.data for job in await consume(admin, queue, 8)) == list(range(8))


async def test_one_forbidden_target_fails_only_its_message(admin, limited, queue):
    for n, target in enumerate(["forbidden", "allowed", "allowed", "forbidden", "allowed", "forbidden"]):
        await admin.push(queue, {"n": n, "target": f"{queue}-{target}"})

    def handle(job):
        job.push(job.data["target"], job.data["n"])

    async with working(limited.worker(queue, "g", handle, lease=600)):
        letters = await dead_letters(admin, queue, 3)
    assert sorted(letter.data["n"] for letter in letters) == [0, 3, 5]
    assert all(letter.error.startswith("Forbidden") for letter in letters)
    assert await stored(admin, f"{queue}-allowed") == {"Default": [1, 2, 4]}


async def test_a_token_for_one_partition_can_delay_and_debounce(connect, queue):
    client = connect(token=token("--grant", f"produce queue={queue} partition=acme/7"))
    await client.push_later(queue, 1, delay=3600, partition="acme/7")
    key = await client.push_later(queue, 2, delay=3600, partition="acme/7", debounce="a/b%")
    assert key == "acme/7/debounce:a%2Fb%25"
    assert await client.timers.cancel(queue, key)


async def test_a_missing_grant_for_results_stops_the_worker_in_one_partition(admin, limited, queue):
    await admin.push(queue, 1)
    with pytest.raises(Forbidden, match="queen-results"):
        await run(limited.worker(queue, "g", lambda job: "done", result_ttl=600, lease=600))
    assert [job.attempt for job in await consume(admin, queue, 1)] == [1]


async def test_a_token_for_one_customer_schedules_only_its_jobs(connect, queue):
    client = connect(token=token("--grant", f"produce queue={queue} partition=acme/*"))
    report = JobKind("report", str, queue=queue, key=str)
    assert (await client.schedule(report, "acme", name="yearly", cron="0 0 1 1 *")).startswith("acme/")
    with pytest.raises(Forbidden):
        await client.schedule(report, "globex", name="yearly", cron="0 0 1 1 *")

"""Progress, checkpoints, and how a running handler learns of a cancel."""

import asyncio
import itertools
import time
from contextlib import suppress

import pytest
from conftest import PATIENCE, answer, consume, dead_letters, drop_response, exit_code, logged, stored, until, working

from queen_client import Cancelled, Full, Invalid, QueenError, Retry

pytestmark = pytest.mark.anyio


@pytest.fixture
def handler(kind):
    """Makes a handler of either client from an async function of the job, and of a way to call it."""

    def make(steps):
        async def call(job, method, *arguments):
            if kind == "async":
                return await getattr(job, f"{method}_async")(*arguments)
            return getattr(job, method)(*arguments)

        return lambda job: steps(job, call) if kind == "async" else asyncio.run(steps(job, call))

    return make


async def cancellation(job):
    while not job.cancelled.is_set():
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(0.01)
    return job.cancel_cause


def job_writes(proxy, field):
    return [seen for seen in proxy.requests("transaction") if field in seen.json.get("job", {})]


async def test_one_read_finds_the_cancels_of_all_workers(connect, admin, proxy, queue, handler):
    async def wait(job, _):
        causes.append(await cancellation(job))

    client, causes, queues = connect(proxy.url), [], [f"{queue}-1", f"{queue}-2"]
    for it in queues:
        await admin.push(it, 0, transaction_id="id")
    first, second = (client.worker(it, "g", handler(wait), lease=600) for it in queues)
    async with working(first), working(second):
        await until(lambda: any(len(seen.json["entries"]) == 2 for seen in proxy.requests("jobs/running")))
        for it in queues:
            await admin.job(it, "id").cancel()
        await until(lambda: len(causes) == 2)
    assert (causes, proxy.requests("lease")) == (["cancelled"] * 2, [])
    reads = proxy.requests("jobs/running")
    assert len(reads) <= reads[-1].at - reads[0].at + 2


@pytest.mark.parametrize("status", [404, 403])
async def test_a_refused_read_is_not_repeated(connect, admin, proxy, queue, handler, caplog, status):
    async def wait(job, _):
        await until(lambda: proxy.requests("jobs/running"))
        await asyncio.sleep(1.5)

    proxy.once("jobs/running", answer(status, {"error": "no", "code": "refused"}))
    await admin.push(queue, 0)
    await consume(connect(proxy.url), queue, 1, handler(wait))
    assert (len(proxy.requests("jobs/running")), len(logged(caplog))) == (1, 1)


@pytest.mark.parametrize(("option", "cause"), [("time_limit", "time_limit"), ("stop_timeout", "stopped")])
async def test_the_other_causes(connect, admin, queue, handler, option, cause):
    await admin.push(queue, 0)
    [job] = await consume(connect(), queue, 1, handler(lambda job, _: cancellation(job)), **{option: 0.2})
    assert job.cancel_cause == cause


async def test_only_the_newest_progress_is_written(connect, admin, proxy, queue, handler, caplog):
    async def count(job, _):
        job.progress("x" * 5000)
        for n in itertools.count():
            job.progress(n)
            await asyncio.sleep(0.005)
            if len(job_writes(proxy, "progress")) == 2:
                break
        job.progress({"done": True})
        await until(lambda: is_seen)
        job.progress("too late")

    is_seen, began = False, time.monotonic()
    await admin.push(queue, 0, transaction_id="id")
    async with working(connect(proxy.url).worker(queue, "g", handler(count))), asyncio.timeout(PATIENCE):
        while not is_seen:
            is_seen = [it.progress for it in (await admin.find_job(queue, "id"))[0].groups] == [{"done": True}]
            await asyncio.sleep(0.02)
    assert len(job_writes(proxy, "progress")) <= time.monotonic() - began + 1
    assert ["at most 4096 bytes" in it for it in logged(caplog)] == [True]


async def test_a_checkpoint_commits_each_write_once(connect, admin, proxy, queue, handler):
    async def export(job, call):
        starts.append(await call(job, "last_checkpoint"))
        for step in range(starts[-1] or 0, 4):
            job.push(f"{queue}-out", step)
            for _ in range(2):
                job.incr("exports", queue, ttl=60)
            if step == 2 and job.attempt == 1:
                raise Retry(0)
            await call(job, "checkpoint", step + 1)

    starts = []
    await admin.push(queue, 0)
    proxy.once("transaction", drop_response)
    await consume(connect(proxy.url), queue, 2, handler(export))
    assert (starts, await stored(admin, f"{queue}-out")) == ([None, 2], {"Default": [0, 1, 2, 3]})
    assert (await admin.kv.get("exports", queue)).value == 8


async def test_a_refused_checkpoint_keeps_its_writes(connect, admin, proxy, queue, handler):
    async def export(job, call):
        job.push(f"{queue}-out", 1)
        for value in None, "x" * 70_000, 1:
            with pytest.raises(Invalid):
                await call(job, "checkpoint", value)
        job.push(f"{queue}-out", 2)

    await admin.push(queue, 0)
    proxy.once("transaction", answer(400, {"error": "no", "code": "refused"}))
    await consume(connect(proxy.url), queue, 1, handler(export))
    assert await stored(admin, f"{queue}-out") == {"Default": [1, 2]}


@pytest.mark.parametrize(("source", "status"), [("checkpoint", "retry"), ("wrapped", "retry"), ("other", "failed")])
async def test_only_a_full_checkpoint_waits_for_room(connect, admin, proxy, queue, handler, source, status):
    async def export(job, call):
        try:
            await call(job, "checkpoint", 1)
        except Full as error:
            if source == "checkpoint":
                raise
            if source == "wrapped":
                raise RuntimeError("the export has failed") from error
        raise Full("another call")

    await admin.push(queue, 0)
    proxy.once("transaction", answer(200, {"success": False, "reason": "backlog_full", "error": "no room"}))
    await consume(connect(proxy.url), queue, 1, handler(export))
    [ack] = proxy.requests("ack")[0].json["acknowledgments"]
    assert (ack["status"], ack.get("waitingForRoom", False)) == (status, status == "retry")


async def test_more_jobs_than_file_descriptors(programs):
    program = programs.script("""
        import asyncio, os, resource
        from queen_client import AsyncClient

        JOBS, QUEUE = 1500, os.environ["QUEUE"]

        async def main():
            async def handle(job):
                try:
                    await everyone.wait()
                    job.progress(1)
                    await job.checkpoint_async((await job.last_checkpoint_async() or 0) + 1)
                    while not job._sent_progress:
                        await asyncio.sleep(0.1)
                    assert await client.trace(job, "step")
                    open(os.devnull).close()
                except Exception as error:
                    print(repr(error))
                if await everyone.wait() == 0:
                    worker.stop()

            async def watch():
                while True:
                    counts.append(len(os.listdir("/dev/fd")))
                    await asyncio.sleep(0.02)

            async with AsyncClient.from_env() as client:
                everyone, counts, watcher = asyncio.Barrier(JOBS), [], asyncio.create_task(watch())
                await asyncio.gather(*(client.push(QUEUE, n, partition=f"p{n}") for n in range(JOBS)))
                await (worker := client.worker(QUEUE, "g", handle, concurrency=JOBS, lease=600)).run()
            print(not watcher.done() and max(counts) < 512)

        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, 1024))
        asyncio.run(main())
    """)
    assert (await exit_code(program), program.lines()) == (0, ["True"])


async def test_a_checkpoint_with_an_unknown_outcome_fails_the_job(connect, admin, proxy, queue, handler):
    async def export(job, call):
        job.push(f"{queue}-out", 1)
        with suppress(QueenError):
            await call(job, "checkpoint", 1)

    await admin.configure(queue, {"retryLimit": 0})
    await admin.push(queue, 0)
    proxy.hook = lambda seen, forward: drop_response(seen, forward) if b'"checkpoint"' in seen.body else forward()
    await consume(connect(proxy.url, deadline=2), queue, 1, handler(export))
    assert "checkpoint is unknown" in (await dead_letters(admin, queue, 1))[0].error
    assert await stored(admin, f"{queue}-out") == {"Default": [1]}


@pytest.mark.parametrize("cause", ["cancelled", "lease_lost"])
async def test_a_checkpoint_finds_the_end_of_its_job(connect, admin, proxy, queue, handler, cause):
    async def end_first(seen, forward):
        if cause == "cancelled":
            await admin.job(queue, "id").cancel()
        else:
            await admin.request("POST", f"/api/v1/lease/{seen.json['job']['leaseId']}/release")
        return await forward()

    async def export(job, call):
        if job.data == 0 and not errors:
            job.push(f"{queue}-out", 1)
            try:
                await call(job, "checkpoint", 1)
            except (Cancelled, asyncio.CancelledError):
                errors.append(job.cancel_cause)
                raise

    errors = []
    await admin.push(queue, 0, transaction_id="id")
    await admin.push(queue, 1)
    proxy.once("transaction", end_first)
    jobs = await consume(connect(proxy.url), queue, 2, handler(export))
    assert (errors, len(jobs), await stored(admin, f"{queue}-out")) == ([cause], 2, {})


async def test_the_calls_of_the_other_client_are_refused(kind, connect, admin, queue):
    def plain(job):
        with pytest.raises(Invalid, match="without _async"):
            asyncio.run(job.checkpoint_async(1))
        found.append(job.last_checkpoint())

    async def concurrent(job):
        with pytest.raises(Invalid, match="block the event loop"):
            job.checkpoint(1)
        found.append(await asyncio.to_thread(job.last_checkpoint))

    found = []
    await admin.push(queue, 0)
    await consume(connect(), queue, 1, plain if kind == "sync" else concurrent)
    assert found == [None]


async def test_a_batch_has_no_checkpoints(connect, admin, queue):
    def handle(jobs):
        for method in jobs[0].progress, jobs[0].checkpoint:
            with pytest.raises(Invalid, match="batch"):
                method(1)
        handled.append(jobs)

    handled = []
    await admin.push(queue, 0)
    async with working(connect().batch_worker(queue, "g", handle)):
        await until(lambda: handled)

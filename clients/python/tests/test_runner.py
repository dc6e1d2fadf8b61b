"""`python -m queen_client`."""

import os
import signal
import subprocess
from pathlib import Path

import pytest
from conftest import answer, consume, dead_letters, exit_code, until

import queen_client

pytestmark = pytest.mark.anyio

HEAD = """
    import asyncio, json, os, re, time
    from queen_client import AsyncClient, Client
    url, queue = os.environ["QUEEN_URL"], os.environ["QUEUE"]
    options = {"lease": 600} | json.loads(os.environ.get("OPTIONS", "{}"))

    def report(event, job):
        print(event, job.data, os.getpid(), flush=True)

    def is_waiting(job):
        if job.data == "hog":
            re.fullmatch("(a+)+b", "a" * 100)
        return job.data == "hang" or (job.data == "wait" and not os.path.exists("go"))
"""
APPS = {
    "sync": """
        def handle(job):
            report("start", job)
            while is_waiting(job):
                time.sleep(0.01)
            job.incr("test", queue, ttl=600)
            report("end", job)

        worker = Client(url).worker(queue, "g", handle, **options)
    """,
    "async": """
        async def handle(job):
            report("start", job)
            while is_waiting(job):
                try:
                    await asyncio.sleep(0.01)
                except asyncio.CancelledError:
                    continue
            job.incr("test", queue, ttl=600)
            report("end", job)

        worker = AsyncClient(url).worker(queue, "g", handle, **options)
    """,
}
NAMESPACES = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"]


def start(programs, kind, *arguments, **options):
    programs.write("app.py", HEAD, APPS[kind])
    return programs.start("-m", "queen_client", "app:worker", *arguments, **options)


def pids(runner, event):
    return [int(line.split()[2]) for line in runner.lines() if line.startswith(event)]


def is_running(pid):
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True).stdout.strip()
    return bool(state) and not state.startswith("Z")


async def stop_gracefully(programs, runner, pid):
    os.kill(pid, signal.SIGTERM)
    await until(lambda: "stopping" in runner.errors())
    assert not runner.has_ended()
    programs.write("go")
    assert await exit_code(runner) == 0


async def test_sigterm_lets_the_jobs_of_every_process_finish(programs, admin, queue, kind):
    for n in range(2):
        await admin.push(queue, "wait", partition=f"p{n}")
    runner = start(programs, kind, "--processes", "2")
    await until(lambda: len(set(pids(runner, "start"))) == 2)
    await stop_gracefully(programs, runner, runner.process.pid)
    assert (await admin.kv.get("test", queue)).value == 2
    assert "WARNING" not in runner.errors()


async def test_sigterm_as_process_1(programs, admin, queue):
    try:
        subprocess.run([*NAMESPACES, "true"], check=True)
    except (OSError, subprocess.CalledProcessError) as error:
        pytest.skip(f"cannot create a PID namespace: {error}")
    await admin.push(queue, "wait")
    runner = start(programs, "sync", prefix=NAMESPACES)
    await until(lambda: pids(runner, "start"))
    supervisor = int(subprocess.check_output(["pgrep", "-P", str(runner.process.pid)]))
    assert f"NSpid:\t{supervisor}\t1\n" in Path(f"/proc/{supervisor}/status").read_text()
    await stop_gracefully(programs, runner, supervisor)
    assert (await admin.kv.get("test", queue)).value == 1


async def test_a_second_signal_kills_the_jobs(programs, admin, queue):
    await admin.push(queue, "hang")
    runner = start(programs, "sync")
    await until(lambda: pids(runner, "start"))
    runner.process.terminate()
    await until(lambda: "stopping" in runner.errors())
    runner.process.terminate()
    assert await exit_code(runner) == 128 + signal.SIGTERM
    assert not is_running(pids(runner, "start")[0])


async def test_the_processes_stop_when_the_supervisor_is_killed(programs, admin, queue):
    await admin.push(queue, "wait")
    runner = start(programs, "sync")
    await until(lambda: pids(runner, "start"))
    runner.process.kill()
    programs.write("go")
    await until(lambda: not is_running(pids(runner, "start")[0]))
    assert (await admin.kv.get("test", queue)).value == 1


async def test_a_process_over_its_time_limit_is_replaced(programs, admin, queue, kind):
    await admin.configure(queue, {"retryLimit": 0})
    for data in ("hang", "next"):
        await admin.push(queue, data)
    runner = start(programs, kind, OPTIONS='{"time_limit": 0.3}')
    await until(lambda: pids(runner, "end"))
    hung, replacement = pids(runner, "start")
    assert hung != replacement and not is_running(hung)
    [letter] = await dead_letters(admin, queue, 1)
    assert (letter.data, letter.error.split(":")[0]) == ("hang", "TimeLimitExceeded")


async def test_a_process_whose_job_holds_the_interpreter_lock_is_replaced(programs, admin, queue):
    await admin.push(queue, "hog", partition="a")
    runner = start(programs, "sync", OPTIONS='{"time_limit": 0.3}')
    await until(lambda: pids(runner, "start"))
    await admin.push(queue, "next", partition="b")
    await until(lambda: pids(runner, "end"))
    assert not is_running(pids(runner, "start")[0])
    assert "in is_waiting" in runner.errors()


async def test_a_function_that_returns_workers_of_both_kinds(programs, admin, queue):
    both = "def both(): return [first, worker]"
    programs.write("app.py", HEAD, APPS["sync"], "first = worker", APPS["async"].replace('"g"', '"h"'), both)
    await admin.push(queue, "job")
    runner = programs.start("-m", "queen_client", "app:both")
    await until(lambda: len(pids(runner, "end")) == 2)
    runner.process.terminate()
    assert await exit_code(runner) == 0
    assert (await admin.kv.get("test", queue)).value == 2


async def test_an_async_factory_runs_on_the_loop_of_its_workers(programs, admin, queue):
    factory = """
        async def create():
            pool = asyncio.Queue()

            async def keep_filled():
                while True:
                    pool.put_nowait(asyncio.get_running_loop())
                    await pool.join()

            async def handle(job):
                assert await pool.get() is asyncio.get_running_loop() and not filling.done()
                pool.task_done()
                report("end", job)

            filling = asyncio.create_task(keep_filled())
            return AsyncClient(url).worker(queue, "g", handle)

        async def broken():
            raise OSError("no database")
    """
    programs.write("app.py", HEAD, factory)
    for n in range(2):
        await admin.push(queue, n)
    runner, broken = (programs.start("-m", "queen_client", f"app:{name}") for name in ("create", "broken"))
    await until(lambda: len(pids(runner, "end")) == 2)
    runner.process.terminate()
    assert (await exit_code(runner), await exit_code(broken)) == (0, 1)
    assert "cannot load app:broken" in broken.errors() and "no database" in broken.errors()


KINDS = """
    import ctypes
    from queen_client import JobKind

    def handle(data, job):
        report("start", job)
        while is_waiting(job):
            time.sleep(0.01)
        if data == "block":
            # Holds the interpreter lock beyond the other kind's limit and its grace.
            ctypes.PyDLL(None).sleep(7)
        report("end", job)

    kinds = [JobKind(name, str, queue=queue, time_limit=limit) for name, limit in [("short", 0.3), ("free", None)]]
    worker = Client(url).worker_for("g", [it.handle(handle) for it in kinds], **options)
"""


@pytest.mark.parametrize("data", ["hang", "hog"])
async def test_a_process_over_the_time_limit_of_a_kind_is_replaced(programs, admin, queue, data):
    programs.write("app.py", HEAD, KINDS)
    await admin.enqueue(queen_client.JobKind("short", str, queue=queue), data)
    runner = programs.start("-m", "queen_client", "app:worker")
    await until(lambda: pids(runner, "start"))
    await until(lambda: not is_running(pids(runner, "start")[0]))


async def test_a_kind_without_a_time_limit_may_block_its_process(programs, admin, queue):
    programs.write("app.py", HEAD, KINDS)
    runner = programs.start("-m", "queen_client", "app:worker")
    await admin.enqueue(queen_client.JobKind("short", str, queue=queue), "first")
    await until(lambda: pids(runner, "end"))
    await admin.enqueue(queen_client.JobKind("free", str, queue=queue), "block")
    await until(lambda: len(pids(runner, "end")) == 2)
    assert len(set(pids(runner, "end"))) == 1


async def test_a_worker_that_the_broker_refuses_ends_the_runner(programs, kind):
    runner = start(programs, kind, OPTIONS='{"where": "not a ( filter"}')
    assert await exit_code(runner) == 1
    assert "a worker has failed: Invalid" in runner.errors()


@pytest.mark.parametrize(
    ("target", "code", "message"),
    [("app", 2, "invalid target"), ("missing:worker", 1, "No module named"), ("os:sep", 1, "expected a worker")],
)
async def test_a_wrong_target(programs, target, code, message):
    runner = programs.start("-m", "queen_client", target)
    assert await exit_code(runner) == code
    assert message in runner.errors()


async def test_a_handler_can_end_the_processes_that_it_forks(programs, admin, queue):
    app = """
        import multiprocessing

        def handle(job):
            with multiprocessing.get_context("fork").Pool(2) as pool:
                pool.apply_async(time.sleep, [600])
                assert pool.map(abs, [-1, -2]) == [1, 2]
            report("end", job)

        worker = Client(url).worker(queue, "g", handle, **options)
    """
    await admin.push(queue, "pool")
    programs.write("app.py", HEAD, app)
    runner = programs.start("-m", "queen_client", "app:worker")
    await until(lambda: pids(runner, "end"))


def attempts(runner, data):
    return [line.split()[3] for line in runner.lines() if line.startswith(f"start {data} ")]


OVERDUE = """
    import subprocess

    def handle(job):
        print("start", job.data, os.getpid(), job.attempt, flush=True)
        if job.data == "program":
            # Fails while the program of an earlier attempt lives.
            script = f"flock --nonblock lock sleep {600 if job.attempt == 1 else 0}"
            if subprocess.run(script.split()).returncode:
                report("overlap", job)
        while is_waiting(job):
            time.sleep(0.01)
        report("end", job)

    client = Client(url)
    worker = [
        client.worker(queue, "g", handle, time_limit=0.3, lease=8),
        client.worker(queue + "-other", "g", handle, lease=600),
    ]
"""


async def test_an_overdue_job_keeps_its_lease_until_other_jobs_and_its_programs_have_ended(programs, admin, queue):
    await admin.push(f"{queue}-other", "wait")
    programs.write("app.py", HEAD, OVERDUE)
    runner = programs.start("-m", "queen_client", "app:worker")
    await until(lambda: attempts(runner, "wait"))
    await admin.push(queue, "program")
    await until(lambda: "ignores its" in runner.errors())
    # This waits for longer than the lease.
    query = {"consumerGroup": "g", "wait": True, "timeout": 9000}
    assert await admin.request("GET", f"/api/v1/pop/queue/{queue}", query=query) is None
    programs.write("go")
    await until(lambda: len(pids(runner, "end")) == 2)
    assert (attempts(runner, "wait"), attempts(runner, "program"), pids(runner, "overlap")) == (["1"], ["1", "2"], [])


HOLDS_THE_LOCK = """
    import ctypes

    def handle(job):
        print("start", job.data, os.getpid(), job.attempt, flush=True)
        # Unlike CDLL, PyDLL keeps the interpreter lock.
        ctypes.PyDLL(None).sleep(job.data if job.attempt == 1 else 0)
        job.raise_if_cancelled()
        job.incr("test", queue, ttl=600)
        report("end", job)

    worker = Client(url).worker(queue, "g", handle, **options)
"""


async def test_a_job_that_holds_the_interpreter_lock_for_two_leases_runs_once(programs, admin, queue):
    await admin.push(queue, 17)
    programs.write("app.py", HEAD, HOLDS_THE_LOCK)
    runner = programs.start("-m", "queen_client", "app:worker", "--processes", "2", OPTIONS='{"lease": 8}')
    await until(lambda: pids(runner, "end"))
    runner.process.terminate()
    assert await exit_code(runner) == 0
    assert (attempts(runner, 17), (await admin.kv.get("test", queue)).value) == (["1"], 1)


async def test_a_job_that_is_cancelled_while_it_holds_the_interpreter_lock_loses_its_writes(programs, admin, queue):
    await admin.push(queue, 14, transaction_id="first")
    await admin.push(queue, 0)
    programs.write("app.py", HEAD, HOLDS_THE_LOCK)
    runner = programs.start("-m", "queen_client", "app:worker", OPTIONS='{"lease": 8}')
    await until(lambda: pids(runner, "start"))
    await admin.cancel(queue, "Default", "first")
    await until(lambda: attempts(runner, 0))
    runner.process.terminate()
    assert await exit_code(runner) == 0
    assert (await admin.kv.get("test", queue)).value == 1


@pytest.mark.parametrize("reason", ["over the time limit", "cannot be renewed"])
async def test_a_blocked_process_is_killed_before_its_lease_ends(programs, admin, queue, proxy, reason):
    refuse = answer(403, {"error": "no", "code": "forbidden"})
    if reason == "cannot be renewed":
        proxy.hook = lambda seen, forward: refuse(seen, forward) if seen.path.endswith("/extend") else forward()
    await admin.push(queue, 600)
    programs.write("app.py", HEAD, HOLDS_THE_LOCK)
    options = '{"lease": 2, "time_limit": 0.5}' if reason == "over the time limit" else '{"lease": 2}'
    runner = programs.start("-m", "queen_client", "app:worker", OPTIONS=options, QUEEN_URL=proxy.url)
    await until(lambda: pids(runner, "end"))
    assert not is_running(pids(runner, "start")[0])
    assert reason in runner.errors()


MIXED = """
    import ctypes, threading
    mailing = threading.Event()

    def send(job):
        report("mail", job)
        mailing.set()
        time.sleep(0.5)

    def build(job):
        print("start", job.data, os.getpid(), job.attempt, flush=True)
        if job.data and job.attempt == 1:
            mailing.wait()
            ctypes.PyDLL(None).sleep(job.data)
        report("end", job)

    client = Client(url)
    reports = client.worker(queue, "g", build, time_limit=300, lease=8)
    mail = client.worker(queue + "-mail", "g", send, time_limit=2, lease=8)
    both = [reports, mail]
"""


async def test_a_job_within_its_limit_may_block_one_with_a_shorter_limit(programs, admin, queue):
    await admin.push(queue, 9)
    programs.write("app.py", HEAD, MIXED)
    runner = programs.start("-m", "queen_client", "app:both")
    await until(lambda: pids(runner, "start"))
    await admin.push(f"{queue}-mail", 0)
    await until(lambda: pids(runner, "end"))
    runner.process.terminate()
    assert await exit_code(runner) == 0
    assert attempts(runner, 9) == ["1"]
    assert await admin.request("GET", f"/api/v1/pop/queue/{queue}", query={"consumerGroup": "g"}) is None
    assert "name each as a target" in runner.errors()


async def test_each_target_has_its_own_processes(programs, admin, queue):
    await admin.push(queue, 0)
    await admin.push(f"{queue}-mail", 0, partition="a")
    programs.write("app.py", HEAD, MIXED)
    runner = programs.start("-m", "queen_client", "app:reports", "app:mail")
    await until(lambda: pids(runner, "end") and pids(runner, "mail"))
    os.kill(pids(runner, "mail")[0], signal.SIGKILL)
    await admin.push(f"{queue}-mail", 1, partition="b")
    await until(lambda: len(set(pids(runner, "mail"))) == 2)
    assert pids(runner, "end")[0] not in pids(runner, "mail")


@pytest.mark.parametrize("data", ["hang", "hog"])
async def test_a_job_is_killed_at_the_stop_timeout_and_then_released(programs, connect, queue, proxy, kind, data):
    def note(seen, forward):
        were_running.append(is_running(pids(runner, "start")[0]))
        return forward()

    were_running = []
    proxy.once("lease", note)
    await connect().push(queue, data)
    flags, options = (["--stop-timeout", "0.1"], "{}") if kind == "sync" else ([], '{"stop_timeout": 0.1}')
    runner = start(programs, kind, *flags, OPTIONS=options, QUEEN_URL=proxy.url)
    await until(lambda: pids(runner, "start") or runner.has_ended())
    runner.process.terminate()
    assert await exit_code(runner) == 0
    assert "still running" in runner.errors()
    # A host that stalls can use up the time for the release.
    if "cannot release" not in runner.errors():
        [job] = await consume(connect(), queue, 1)
        assert (job.attempt, were_running) == (1, [False])


@pytest.mark.parametrize("data", ["hang", "hog"])
async def test_with_one_delivery_a_job_that_is_killed_at_a_stop_runs_no_more(programs, connect, queue, kind, data):
    await connect().configure(queue, {"maxDeliveries": 1})
    for payload in data, "next":
        await connect().push(queue, payload, partition="p")
    runner = start(programs, kind, "--stop-timeout", "0.1", OPTIONS='{"prefetch": 2}')
    await until(lambda: pids(runner, "start") or runner.has_ended())
    runner.process.terminate()
    assert await exit_code(runner) == 0
    # A host that stalls can use up the time for the release.
    if "cannot release" not in runner.errors():
        [job] = await consume(connect(), queue, 1)
        assert (job.data, job.attempt) == ("next", 1)


@pytest.mark.parametrize("options", ["-u -OO -X utf8 -Wignore -m", "-OO -Xutf8 -W ignore -um"])
async def test_a_process_gets_the_options_of_the_interpreter(programs, options):
    programs.write(
        "app.py",
        """
        import sys
        print("options", sys.flags.optimize, sys._xoptions, sys.warnoptions, sys.stdout.write_through, flush=True)
        """,
    )
    runner = programs.start(*options.split(), "queen_client", "app:missing")
    await exit_code(runner)
    assert runner.lines()[0] == "options 2 {'utf8': True} ['ignore'] True"


async def test_the_application_is_found_with_a_safe_path(programs):
    programs.write("app.py", "print('found', flush=True)")
    source = str(Path(queen_client.__file__).parents[1])
    runner = programs.start("-P", "-m", "queen_client", "app:missing", PYTHONPATH=source)
    await exit_code(runner)
    assert runner.lines() == ["found"]

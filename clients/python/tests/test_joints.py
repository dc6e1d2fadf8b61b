"""Places at which a job's parts meet. Each test uses only the calls of 0.8.0, on which it fails."""

import logging
import threading
import time
from contextlib import contextmanager
from datetime import UTC, datetime

import pytest
from conftest import PATIENCE

from queen_client import Client, DeadLetter, JobFailed, JobKind


@pytest.fixture
def queen(url):
    with Client(url) as client:
        yield client


@pytest.fixture
def define(queue):
    def define(name, **settings):
        return JobKind(name, int, queue=queue, **{"result": str, "result_ttl": 600, **settings})

    return define


@contextmanager
def working(queen, *handlers, concurrency=4):
    worker = queen.worker_for("g", handlers, concurrency=concurrency)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield
    finally:
        worker.stop()
        thread.join()


def wait(holds):
    end = time.monotonic() + PATIENCE
    while not holds():
        assert time.monotonic() < end, "the condition never held"
        time.sleep(0.02)


def timers(queen, queue):
    return queen.request("GET", f"/api/v1/timers/{queue}")["rows"]


def run_timers(queen, queue):
    for timer in timers(queen, queue):
        queen.timers.run(queue, timer["timerKey"])


def test_two_kinds_with_one_id_both_run(queen, define):
    bill, ship = define("bill"), define("ship")
    jobs = [queen.enqueue(kind, 1, id="7") for kind in (bill, ship)]
    with working(queen, bill.handle(lambda *_: "billed"), ship.handle(lambda *_: "shipped")):
        assert [job.result("g") for job in jobs] == ["billed", "shipped"]


def test_a_cancel_finds_only_its_kind(queen, define):
    charge = queen.enqueue(define("charge"), 1, id="7")
    assert not queen.job(define("remind"), "7").cancel()
    assert charge.state("g") == "waiting"


def test_two_kinds_keep_a_schedule_of_one_name(queen, queue, define):
    for name in ("backup", "report"):
        queen.schedule(define(name), 1, name="nightly", cron="@yearly")
    assert len(timers(queen, queue)) == 2


def test_a_schedule_that_gets_a_partition_replaces_the_unordered_one(queen, queue, define):
    for settings in ({}, {"partition": lambda _: "p"}):
        queen.schedule(define("backup", **settings), 1, name="nightly", cron="@yearly")
    assert len(timers(queen, queue)) == 1


def test_a_delayed_job_is_a_duplicate_at_once(queen, define):
    assert [queen.enqueue(define("bill"), 1, id="7", delay=3600).duplicate for _ in range(2)] == [False, True]


def test_a_job_enqueues_its_next_run_with_its_own_id(queen, define):
    poll, runs = define("poll"), []

    def again(n, job):
        runs.append(n)
        if n < 4:
            job.enqueue(poll, n + 1, id="poll", delay=0.01)
        return ""

    queen.enqueue(poll, 0, id="poll")
    with working(queen, poll.handle(again)):
        wait(lambda: runs == [0, 1, 2, 3, 4])


def test_a_cancelled_job_can_be_enqueued_again(queen, define):
    queen.enqueue(define("bill"), 1, id="7").cancel()
    assert not queen.enqueue(define("bill"), 2, id="7").duplicate


def test_a_child_that_exists_does_not_fail_its_parent(queen, define):
    parent, child = define("parent"), define("child", id=str)

    def split(_, job):
        for n in range(10):
            job.enqueue(child, n)
        return "split"

    queen.enqueue(child, 4)
    with working(queen, parent.handle(split), child.handle(lambda n, _: str(n))):
        assert queen.enqueue(parent, 1).result("g") == "split"
        assert [queen.job(child, str(n)).result("g") for n in range(10)] == list("0123456789")


def test_a_replay_continues_from_the_checkpoint_and_its_handle_gets_the_result(queen, queue, define):
    export = define("export")

    def write(_, job):
        if job.last_checkpoint() is None:
            job.checkpoint(3)
            raise DeadLetter("the disk is full")
        return f"from {job.last_checkpoint()}"

    job = queen.enqueue(export, 1)
    with working(queen, export.handle(write)):
        with pytest.raises(JobFailed):
            job.result("g")
        queen.dead_letters.replay_all(queue)
        assert job.result("g") == "from 3"


def test_edits_during_a_run_cause_one_more(queen, queue, define):
    index, runs, may_end = define("index", debounce=lambda _: "page", delay=3600), [], threading.Event()

    def reindex(n, _):
        runs.append(n)
        may_end.wait(PATIENCE)
        return ""

    with working(queen, index.handle(reindex)):
        for n in range(5):
            last = queen.enqueue(index, n)
            run_timers(queen, queue)
            wait(lambda job=last: runs and job.state("g") != "scheduled")
        may_end.set()
        last.result("g")
    assert runs == [0, 4]


def test_a_result_that_has_expired_is_reported_at_once(queen, define):
    brief = define("brief", result_ttl=1)
    job = queen.enqueue(brief, 1)
    with working(queen, brief.handle(lambda *_: "")):
        wait(lambda: job.state("g") == "completed")

    def is_expired():
        try:
            job.result("g", timeout=2)
        except JobFailed as error:
            return error.code == "expired"

    wait(is_expired)


def test_the_longest_wait_does_not_shorten_a_delay(queen, queue, define):
    queen.enqueue(define("index", debounce=lambda _: "page", delay=1, max_wait=5), 1, delay=3600)
    due = datetime.fromisoformat(timers(queen, queue)[0]["deliverAt"])
    assert (due - datetime.now(UTC)).total_seconds() > 3000


def test_unknown_kinds_use_no_rate_and_are_logged_once(queen, queue, define, caplog):
    new, known = define("new"), define("known")
    for n in range(60):
        queen.enqueue(new, n)
    queen.request("PATCH", f"/api/v1/limits/{queue}", json={"ratePerSecond": 0.01, "burst": 1})
    job = queen.enqueue(known, 1)
    with caplog.at_level(logging.WARNING), working(queen, known.handle(lambda *_: "ran")):
        assert job.result("g", timeout=PATIENCE) == "ran"
    assert sum("'new'" in record.getMessage() for record in caplog.records) == 1


def test_a_queue_that_was_configured_first_runs_unordered_jobs(queen, queue, define):
    queen.configure(queue, {"retryDelay": 60000})
    queen.enqueue(define("bill", key=lambda _: "acme"), 1)
    assert queen.configure(queue)["unorderedSpread"]

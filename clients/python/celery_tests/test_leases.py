"""Acks, renewals, slots, lost leases and shutdowns."""

import os
import signal

import pytest
from rig import PATIENCE, until


def lease_of(site, name):
    return site.wait(name)[0]["lease"]


def has_ended(pid):
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return True
    return False


def ask_worker(site, command):
    [reply] = until(getattr(site.app.control.inspect(limit=1), command)).values()
    return reply


def test_the_ack_comes_when_celery_sends_it(site):
    early, late = site.send("early", "ack-early", "ack", queen_key="a"), site.send("step", "ack-late", "ack")
    site.wait("ack", count=2)
    until(lambda: site.messages(early.id)[0]["status"] == "completed")
    assert site.messages(late.id)[0]["status"] == "processing"
    site.open("ack")
    site.drain()


def test_rejected_unknown_and_foreign_messages_become_dead_letters(site):
    ids = [site.send("refuse", "x").id, site.app.send_task("unknown").id, "foreign"]
    site.admin.push(site.name, {"body": 1}, transaction_id="foreign")
    until(lambda: {it.transaction_id.split(":")[0] for it in site.admin.dead_letters.list(site.name)} >= set(ids))


def test_a_blocked_loop_delays_neither_acks_nor_renewals(new_site):
    site = new_site(lease=5)
    site.send("early", "blocking", "gate", queen_key="a")
    site.worker(pool="solo")
    site.wait("blocking")
    site.drain()
    site.open("gate")
    waiting = site.send("step", "waiting", "never")
    expiries = set()
    until(lambda: expiries.add(site.messages(waiting.id)[0]["leaseExpiresAt"]) or len(expiries - {None}) > 2)


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_lost_lease_kills_a_prefork_task_and_other_pools_log_it(new_site, pool):
    site = new_site(lease=6)
    site.worker(pool=pool)
    result = site.send("step", "pay", "gate", queen_order="a")
    site.admin.request("POST", f"/api/v1/lease/{lease_of(site, 'pay')}/release")
    until(lambda: "has lost its lease" in site.log())
    if pool == "prefork":
        first, _ = site.wait("pay", count=2)
        until(lambda: has_ended(first["pid"]))
    site.open("gate")
    assert result.get(PATIENCE) == "pay"
    site.drain()
    expected = ["start", "start", "end"] if pool == "prefork" else ["start", "end", "start", "end"]
    assert [row["event"] for row in site.journal("pay")] == expected


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_a_prefetched_task_that_is_cancelled_does_not_start(new_site, pool):
    site = new_site(lease=6)
    site.worker(pool=pool, concurrency=1)
    site.send("early", "first", "gate")
    site.wait("first")
    result = site.send("step", "second")
    until(lambda: f"{result.id}] received" in site.log())
    [message] = site.messages(result.id)
    site.admin.cancel(site.name, message["partition"], message["transactionId"])
    # The worker learns of it at a renewal, which comes before the second one of a later lease.
    witness, expiries = site.send("step", "third", queen_key="a"), set()
    until(lambda: expiries.add(site.messages(witness.id)[0]["leaseExpiresAt"]) or len(expiries - {None}) > 2)
    site.open("gate")
    site.wait("third", "end")
    site.drain()
    assert not site.journal("second")


@pytest.mark.parametrize(("pool", "stop"), [("prefork", "TERM"), ("prefork", "QUIT"), ("gevent", "TERM")])
def test_a_worker_takes_only_its_slots_and_releases_them_at_shutdown(new_site, pool, stop):
    site = new_site(worker_prefetch_multiplier=2)
    for n in range(10):
        site.send("step", f"task-{n}", "gate", queen_order=n)
    worker = site.worker(pool=pool)
    # Celery shuts down inside its signal handler, which must not interrupt the start of a task.
    until(lambda: len(ask_worker(site, "active")) == 2)
    assert site.depth()["processing"] == 4
    worker.send_signal(signal.Signals[f"SIG{stop}"])
    if stop == "TERM":
        until(lambda: "Warm shutdown" in site.log())
        site.open("gate")
    worker.wait(PATIENCE)
    depth = site.depth()
    assert (depth["processing"], depth["pending"]) == (0, 10 - len(site.journal("task", "end")))


@pytest.mark.parametrize(("task", "gate"), [("step", "never"), ("early", "gate")])
def test_a_cold_shutdown_releases_or_finishes_a_task_whose_start_is_reported_late(new_site, task, gate):
    site = new_site()
    worker = site.worker(concurrency=1)
    site.send("step", "first")
    [first] = site.wait("first")
    site.drain()
    os.kill(first["pid"], signal.SIGSTOP)
    site.send(task, "late", gate)
    until(lambda: ask_worker(site, "stats")["pool"]["writes"]["total"] == 2)
    worker.send_signal(signal.SIGQUIT)
    until(lambda: "terminate all running tasks" in site.log())
    os.kill(first["pid"], signal.SIGCONT)
    if task == "early":
        until(lambda: len(site.journal("late")) == 1)
        site.open(gate)
    worker.wait(PATIENCE)
    depth = site.depth()
    assert (depth["processing"], depth["pending"] + len(site.journal("late", "end"))) == (0, 1)


def test_a_sequence_continues_after_a_purge_of_its_running_task(site):
    site.send("step", "purged", "purged", queen_order="purged")
    site.wait("purged")
    site.admin.request("POST", "/api/v1/purge", json={"queue": site.name, "partition": "purged"})
    site.send("step", "purged-next", queen_order="purged")
    site.open("purged")
    site.wait("purged-next", "end")
    assert [row["event"] for row in site.journal("purged")] == ["start", "end"] * 2


def test_a_busy_queue_leaves_slots_for_the_others(new_site):
    site = new_site(worker_prefetch_multiplier=1, task_ignore_result=True)
    for queue in (site.name, f"{site.name}-eu"):
        for _ in range(20):
            site.send("step", f"task-{queue}", queue=queue)
    site.worker(pool="solo", concurrency=1, all_queues=True)
    runs = site.wait("task", count=40)
    assert len({row["name"] for row in runs[:15]}) == len({row["name"] for row in runs[-15:]}) == 2


def test_a_stopping_worker_kills_a_task_that_loses_its_lease(new_site):
    site = new_site(lease=6)
    worker = site.worker(concurrency=1)
    site.send("step", "last", "never", queen_order="a")
    [run] = site.wait("last")
    until(lambda: ask_worker(site, "active"))
    worker.terminate()
    until(lambda: "Warm shutdown" in site.log())
    site.admin.request("POST", "/api/v1/pause", json={"queue": site.name})
    site.admin.request("POST", f"/api/v1/lease/{run['lease']}/release")
    until(lambda: has_ended(run["pid"]))
    until(lambda: worker.poll() is not None)
    assert site.depth()["pending"] == 1


def test_the_dead_letter_of_an_unknown_task_says_why(site):
    site.app.send_task("absent")
    until(lambda: any("absent: the worker has no task" in it.error for it in site.admin.dead_letters.list(site.name)))

"""The slots of the prefork pool, and workers that prefetch many tasks."""

import os
import signal
import sys

import pytest
from kombu import Queue
from rig import PATIENCE, kill, until

# A prefork worker has no event loop if the application has applied gevent's patches.
WITHOUT_LOOP = "import celery.worker; celery.worker.WorkController.should_use_eventloop = lambda _: False"
# The pool can miss the exit of a child, and then looks again only after 5 s.
ATTENTIVE = (
    "from celery.concurrency.asynpool import AsynPool; "
    "AsynPool.timers = property(lambda pool: {pool.maintain_pool: 0.1})"
)


def pending(site):
    return site.depth()["pending"] + site.depth("-eu")["pending"]


def await_loop(site):
    """The worker's loop responds after it has handled all earlier events."""
    until(lambda: site.app.control.ping(limit=1, timeout=5))


@pytest.mark.parametrize(
    "settings", [{"worker_max_tasks_per_child": 1}, {"worker_pool_putlocks": False}], ids=lambda it: next(iter(it))
)
def test_a_crash_loses_at_most_one_early_task_for_each_slot(new_site, settings):
    site = new_site(task_ignore_result=True, **settings)
    for n in range(16):
        site.send("early", f"task-{n}", f"task-{n}", queue=site.name + ("-eu" if n % 2 else ""))
    worker = site.worker(all_queues=True, prelude=ATTENTIVE)
    for count in (2, 4):
        for run in site.wait("task", count=count):
            site.open(run["name"])
    site.wait("task", count=6)
    await_loop(site)
    kill(worker)
    assert pending(site) == 16 - 6


def test_a_pool_without_an_event_loop_acks_only_for_its_slots(new_site):
    site = new_site(task_ignore_result=True, worker_pool_putlocks=False)
    for n in range(8):
        site.send("early", f"task-{n}", "gate")
    site.worker(prelude=WITHOUT_LOOP)
    site.wait("task", count=2)
    until(lambda: site.log().count("] received") > 2)
    assert site.depth()["pending"] == 6
    site.open("gate")
    site.wait("task", "end", count=8)


def test_every_end_of_a_task_frees_its_slot(new_site):
    site = new_site(task_ignore_result=True, worker_pool_putlocks=False)
    site.worker(concurrency=1, prelude=ATTENTIVE)
    site.send("early", "lost", "never")
    os.kill(site.wait("lost")[0]["pid"], signal.SIGKILL)

    terminated = site.send("early", "terminated", "never")
    site.wait("terminated")
    revoked = site.send("early", "revoked")
    until(lambda: f"{revoked.id}] received" in site.log())
    site.app.control.revoke(revoked.id, reply=True, limit=1, timeout=PATIENCE)
    terminated.revoke(terminate=True)

    site.send("early", "limited", "never", time_limit=1)
    site.wait("limited")
    expired = site.send("early", "expired", expires=0.5)
    site.wait(expired.id, "revoked")

    site.send("early", "last")
    site.wait("last", "end")
    assert not site.journal("revoked") and not site.journal("expired")
    site.drain()


def test_a_task_that_waits_for_a_slot_is_acked_when_the_pool_grows(new_site):
    site = new_site(task_ignore_result=True, worker_pool_putlocks=False)
    for n in range(3):
        site.send("early", f"task-{n}", "never")
    site.worker(concurrency=1)
    until(lambda: site.log().count("] received") == 3 and site.journal("task"))
    site.app.control.pool_grow(1)
    until(lambda: site.depth()["pending"] < 2)
    await_loop(site)
    assert site.depth()["pending"] == 1


def test_a_worker_goes_on_after_640_prefetched_tasks_have_lost_their_leases(server, new_site):
    site = new_site([server.url], lease=3, task_ignore_result=True, worker_prefetch_multiplier=320)
    for n in range(640):
        site.send("step", f"task-{n}", "gate")
    worker = site.worker()
    until(lambda: site.log().count("] received") >= 640)
    with server.frozen():
        until(lambda: not server.is_queen or site.log().count("has lost its lease") >= 2)
        site.open("gate")
        until(lambda: not server.is_queen or site.log().count("is not started") >= 638 or "Recursion" in site.log())
    assert "RecursionError" not in site.log()
    until(lambda: len({row["name"] for row in site.journal("task", "end")}) == 640)
    assert worker.poll() is None


def test_the_work_for_a_delivery_does_not_grow_with_the_prefetch(new_site):
    site = new_site(task_ignore_result=True)
    for n in range(300):
        site.send("step", "task", queen_order=n)
    calls, totals = [], []
    with site.app.connection() as connection:
        options = {"on_message": lambda _: totals.append(len(calls)), "prefetch_count": 300}
        with connection.Consumer([Queue(site.name)], **options):
            until(lambda: site.depth()["processing"] == 300)
            sys.setprofile(lambda *_: calls.append(None))
            try:
                while len(totals) < 300:
                    connection.drain_events(timeout=PATIENCE)
            finally:
                sys.setprofile(None)
    assert totals[-1] - totals[-51] < 1.5 * (totals[51] - totals[1])

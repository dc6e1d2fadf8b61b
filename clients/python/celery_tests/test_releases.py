"""Tasks that a worker gives back, also while another task of their lease still runs."""

import signal
from contextlib import closing

import celery
import pytest
from lossy import LossyProxy
from rig import PATIENCE, until

LATE_RENEWAL = (
    "from queen_client.celery._delivery import Delivery; "
    "Delivery.is_at_risk = lambda delivery: delivery.job.attempt == 1"
)


def start_one_of_four(site, **options):
    """One pop takes them all, so they share a lease."""
    for n in range(4):
        site.send("step", f"task-{n}", "gate", queen_order=n)
    worker = site.worker(concurrency=1, **options)
    site.wait("task")
    return worker


def attempts_of_the_others(site):
    """Takes the three tasks that have not started."""
    until(lambda: site.depth()["processing"] == 1)
    query = {"consumerGroup": "celery", "partitions": 4, "batch": 4}
    attempts = []
    while len(attempts) < 3:
        response = until(lambda: site.admin.request("GET", f"/api/v1/pop/queue/{site.name}", query=query))
        attempts += [message["deliveryAttempt"] for message in response["messages"]]
    return attempts


def test_a_warm_shutdown_releases_the_tasks_that_will_not_start(new_site):
    site = new_site()
    worker = start_one_of_four(site)
    until(lambda: any((site.app.control.inspect(limit=1).active() or {}).values()))
    worker.terminate()
    assert attempts_of_the_others(site) == [1, 1, 1]
    site.open("gate")
    assert worker.wait(PATIENCE) == 0
    assert (site.depth()["pending"], len(site.journal("task"))) == (3, 2)


def test_a_thread_pool_releases_the_tasks_that_it_drops_at_a_shutdown(new_site):
    site = new_site()
    worker = start_one_of_four(site, pool="threads")
    until(lambda: site.log().count("] received") == 4)
    worker.terminate()
    if celery.VERSION >= (5, 7):
        assert attempts_of_the_others(site) == [1, 1, 1]
        return
    # An older pool drops no task, and runs them all before it stops.
    until(lambda: "Warm shutdown" in site.log())
    site.open("gate")
    assert worker.wait(PATIENCE) == 0
    assert sorted(run["name"] for run in site.journal("task", "end")) == [f"task-{n}" for n in range(4)]
    assert (site.depth()["processing"], site.depth()["pending"]) == (0, 0)


def test_a_busy_solo_worker_releases_the_other_tasks(new_site):
    site = new_site()
    start_one_of_four(site, pool="solo")
    assert attempts_of_the_others(site) == [1, 1, 1]


def test_a_task_that_is_skipped_for_a_late_renewal_is_not_counted(new_site):
    site = new_site()
    site.configure(maxDeliveries=1)
    site.send("step", "task")
    site.worker(concurrency=1, prelude=LATE_RENEWAL)
    site.drain()
    assert "is not started" in site.log() and site.journal("task", "end")


@pytest.mark.parametrize("pool", ["gevent", "solo"])
def test_a_cold_shutdown_does_not_complete_the_task_that_it_kills(new_site, pool):
    site = new_site(task_ignore_result=True)
    site.send("step", "task", "never")
    worker = site.worker(pool=pool)
    site.wait("task")
    worker.send_signal(signal.SIGQUIT)
    worker.wait(PATIENCE)
    assert (site.depth()["processing"], site.depth()["pending"]) == (0, 1)


def test_a_solo_task_that_retries_in_a_cold_shutdown_runs_to_its_end_once(new_site):
    site = new_site(task_ignore_result=True)
    site.send("stubborn", "task", "gate")
    worker = site.worker(pool="solo")
    site.wait("task")
    worker.send_signal(signal.SIGQUIT)
    worker.wait(PATIENCE)
    site.open("gate")
    site.worker(pool="solo")
    site.wait("task", "end")
    site.drain()
    assert [it["retries"] for it in site.journal("task", "start")] == [0, 1]
    assert (len(site.journal("task", "end")), site.timers()) == (1, [])


@pytest.mark.parametrize("pool", ["prefork", "solo"])
def test_after_a_refused_release_the_other_tasks_still_return(new_site, pool):
    site = new_site()
    with closing(LossyProxy(site.urls[0])) as proxy:
        proxy.refuses = b"/release-partitions"
        site.settings["broker_url"] = proxy.url.replace("http://", f"queen://:{site.token}@")
        worker = start_one_of_four(site, pool=pool)
        if pool == "solo":
            assert attempts_of_the_others(site) == [2, 2, 2]
            return
        until(lambda: any((site.app.control.inspect(limit=1).active() or {}).values()))
        worker.terminate()
        until(lambda: proxy.refusals)
        assert site.depth()["processing"] == 4
        site.open("gate")
        assert worker.wait(PATIENCE) == 0
    assert (site.depth()["processing"], site.depth()["pending"]) == (0, 3)

"""What the broker knows of a worker's tasks: the demand, the worker list and the findings."""

import os
import signal

import pytest
from rig import PATIENCE, Site, until

# Makes each task appear to have started a minute earlier, so that it is a long job at once.
AGED = "from queen_client.celery import _reports as r; since = r._since; r._since = lambda at: since(at) + 60"
# The broker responds to this path as an earlier release does to the real one.
UNKNOWN_ROUTE = "from queen_client.celery import _reports; _reports._PATH += '-unknown'"


def demand(site: Site) -> int:
    return site.get(f"resources/queues/{site.name}/demand", consumerGroup="celery")["deliverablePartitions"]


def workers(site: Site) -> list[dict]:
    return site.get("resources/workers", queue=site.name)["groups"][0]["workers"]


def findings(site: Site) -> list[dict]:
    return [it for it in site.get("resources/findings")["findings"] if it.get("queue") == site.name]


def figures(site: Site) -> dict:
    return next(it for it in site.get("resources/findings", queues=True)["queues"] if it["queue"] == site.name)


def keys(site: Site) -> dict[str, dict]:
    return {it["key"]: it for it in site.get("resources/keys", queue=site.name)["keys"]}


@pytest.mark.parametrize(("pool", "count"), [("prefork", 2), ("threads", 2), ("gevent", 2), ("solo", 1)])
def test_acked_tasks_count_as_demand_until_they_end_also_in_a_warm_shutdown(new_site, pool: str, count: int) -> None:
    site = new_site(task_ignore_result=True)
    worker = site.worker(pool=pool, concurrency=count)
    for n in range(count):
        site.send("early", f"task-{n}", "gate")
    site.wait("task", count=count)
    assert site.depth()["pending"] == 0
    until(lambda: demand(site) == count)
    assert [(it["state"], it["runningJobs"]) for it in workers(site)] == [("busy", count)]

    os.kill(worker.pid, signal.SIGTERM)
    until(lambda: "Warm shutdown" in site.log() or pool == "solo")
    contact = workers(site)[0]["lastContactAt"][:19]
    until(lambda: workers(site)[0]["lastContactAt"][:19] > contact)
    assert demand(site) == count
    site.open("gate")
    worker.wait(PATIENCE)
    assert demand(site) == 0
    assert figures(site)["failureRate"] == 0


def test_a_long_job_is_the_running_task_and_not_the_prefetched_one(new_site) -> None:
    site = new_site(task_ignore_result=True)
    site.worker(concurrency=1, prelude=AGED)
    site.send("early", "hung", "never", queen_key="acme")
    site.wait("hung")
    prefetched = site.send("early", "prefetched", queen_key="globex")
    until(lambda: f"{prefetched.id}] received" in site.log())
    until(lambda: [job["key"] for job in workers(site)[0]["jobs"]] == ["acme"])
    [finding] = findings(site)
    assert (finding["code"], finding["key"]) == ("long_job", "acme")
    assert "1 job" in finding["effect"]
    assert "is lost if its worker is killed" in str(finding) and "restart" not in str(finding)
    assert demand(site) == 2


@pytest.mark.parametrize("task", ["slow_failure", "late_slow_failure"])
def test_the_failed_share_and_the_job_time_are_those_of_the_tasks(new_site, task: str) -> None:
    site = new_site(task_ignore_result=True)
    for n in range(12):
        site.send(task, f"task-{n}", 0.3, queen_key="acme")
    site.worker()
    site.wait("task", "end", count=12)
    until(lambda: keys(site)["acme"]["recentAttempts"] >= 12)
    found, key = figures(site), keys(site)["acme"]
    assert (found["failureRate"], key["failureRate"], key["recentAttempts"]) == (1, 1, 12)
    assert 0.29 <= found["jobSeconds"] < 0.6
    assert key["jobSeconds"] is None
    [finding] = findings(site)
    assert finding["code"] == "failing_key" and "dlq" not in finding["command"]

    for n in range(4):
        site.send("early", f"good-{n}", queen_key="acme")
    until(lambda: keys(site)["acme"]["recentAttempts"] >= 16)
    assert figures(site)["failureRate"] == 0.75


@pytest.mark.parametrize("task", ["rejected_failure", "unacked_failure", "acked_failure"])
def test_a_task_that_raises_fails_once_whether_it_is_rejected_or_not(new_site, task) -> None:
    site = new_site(task_ignore_result=True)
    site.worker(concurrency=1)
    for n in range(3):
        site.send(task, f"task-{n}", 0, queen_key="acme")
    site.wait("task", "end", count=3)
    # Its report follows those of the failures.
    site.send("early", "last", queen_key="globex")
    until(lambda: keys(site).get("globex", {}).get("recentAttempts"))
    until(lambda: keys(site)["acme"]["recentAttempts"] >= 3)
    assert keys(site)["acme"]["recentAttempts"] == 3


def test_a_worker_is_silent_about_a_broker_without_reports(new_site) -> None:
    site = new_site(task_ignore_result=True)
    worker = site.worker(prelude=UNKNOWN_ROUTE)
    site.send("early", "task")
    site.wait("task", "end")
    os.kill(worker.pid, signal.SIGTERM)
    assert worker.wait(PATIENCE) == 0
    assert not any(text in site.log() for text in ("cannot report", "request failed", "Traceback"))

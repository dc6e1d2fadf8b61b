"""What an application that uses none of Queen's options expects of a worker."""

import early_acks
from rig import PATIENCE, until


def test_an_early_task_starts_once_although_acks_and_responses_are_lost(new_site):
    early_acks.lose_acks(new_site(), "prefork")


def test_a_task_outlives_its_lease_and_its_redelivery_joins_it(new_site):
    site = new_site(worker_prefetch_multiplier=1)
    site.worker()
    result = site.send("step", "long", "gate", queen_key="a")
    [run] = site.wait("long")
    until(lambda: any((site.app.control.inspect(limit=1).active() or {}).values()))
    site.admin.request("POST", f"/api/v1/lease/{run['lease']}/release")
    until(lambda: "has a lease again" in site.log() or len(site.journal("long")) > 1)
    site.open("gate")
    assert result.get(PATIENCE) == "long"
    site.drain()
    assert [row["event"] for row in site.journal("long")] == ["start", "end"]


def test_a_busy_solo_worker_leaves_the_other_tasks_to_an_idle_one(server, new_site):
    site = new_site([server.url], task_ignore_result=True)
    for n in range(8):
        site.send("block_first", f"task-{n}")
    site.worker(pool="solo", concurrency=1)
    until((site.directory / "blocked").exists)
    site.worker(pool="solo", concurrency=1)
    site.wait("task", count=7)


def test_a_reject_that_the_task_raises_is_not_counted(server, new_site):
    site = new_site([server.url], task_ignore_result=True)
    if server.is_queen:
        site.configure(maxDeliveries=2)
    site.send("requeue", "patient", "gate")
    site.worker(concurrency=1)
    site.wait("patient", count=3)
    site.open("gate")
    site.wait("patient", "end")


def test_send_task_without_the_declared_order_gets_a_warning(site):
    warning = "pass queen_order and any queen_key to send_task"
    site.send("keyed", "chosen", queen_order=False)
    site.wait("chosen", "end")
    assert warning not in site.log()
    app = "celery.Celery(config_source=json.loads(os.environ['SHOP']))"
    site.python("-c", f"import celery, json, os, queen_client.celery; {app}.send_task('keyed', ['unaware'])")
    site.wait("unaware", "end")
    assert warning in site.log()


def test_an_exception_is_a_trace_of_a_completed_job(site):
    result = site.send("fail", "é" * 2000)
    [message] = site.messages(result.id)
    [trace] = until(lambda: site.get(f"traces/{message['partitionId']}/{message['transactionId']}")["traces"])
    assert trace["data"] == {"text": "ValueError: " + "é" * 506}
    until(lambda: site.messages(result.id)[0]["status"] == "completed")


def test_without_a_hook_for_order_a_worker_releases_the_task_and_stops(new_site):
    site = new_site()
    site.send("step", "ordered", queen_order="a")
    program = "import celery.__main__; del celery.Task.replace; celery.__main__.main()"
    worker = site.python("-c", program, "-A", "shop", "worker", "-P", "solo", "--without-mingle", "-Q", site.name)
    until(lambda: worker.poll() or site.journal("ordered"))
    assert "ordered tasks need celery.app.task.Task.replace" in site.log()
    depth = site.depth()
    assert (depth["processing"], depth["pending"]) == (0, 1)

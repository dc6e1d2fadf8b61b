"""Revocation, purges, control commands, events and results."""

import pytest
import shop
from rig import AUTH, PATIENCE, kill, until

from queen_client import Forbidden
from queen_client.testing import running_broker


def test_revocations_need_no_running_worker(new_site):
    site = new_site()
    distant, fired = site.send("step", "task-distant", countdown=3600), site.send("step", "task-fired", countdown=0.2)
    ordered = site.send("step", "task-ordered", queen_order="a")
    until(lambda: len(site.timers()) == 1)
    site.app.control.revoke([distant.id, fired.id, ordered.id])
    assert site.timers() == []
    # The next worker must not obey a command from before its start.
    site.app.control.shutdown()
    site.worker(pool="solo")
    site.wait(fired.id, "revoked")
    site.wait(ordered.id, "revoked")
    assert site.send("step", "kept", countdown=0.2).get(PATIENCE) == "kept"
    assert not site.journal("task")


def test_purge_cancels_timers_and_needs_manage(new_site):
    site = new_site()
    site.send("step", "now")
    site.send("step", "later", countdown=3600)
    with site.app.connection() as connection, pytest.raises(Forbidden):
        connection.default_channel.queue_purge(site.name)
    assert len(site.timers()) == 1
    assert shop.create(site.settings | {"broker_url": site.broker_url(site.admin_token)}).control.purge() == 2
    assert (site.timers(), site.depth()["pending"]) == ([], 0)


def test_a_new_worker_learns_revocations_by_mingle(site):
    site.app.control.revoke("some-id", reply=True, limit=1, timeout=PATIENCE)

    def has_learned():
        """Celery waits one second for the reply, which a starved host can miss."""
        name = f"w{len(site.processes)}@test"
        worker = site.worker("-Q", f"{site.name}-idle", pool="solo", mingle=True, all_queues=True)
        revoked = site.app.control.inspect([name], timeout=PATIENCE).revoked()[name]
        kill(worker)
        return "some-id" in revoked

    until(has_learned)


def test_inspection_does_not_show_the_token(site):
    inspect = site.app.control.inspect(["w0@test"], timeout=PATIENCE)
    for reply in (inspect.stats(), inspect.conf(), inspect.report()):
        assert "queen" in str(reply) and site.token not in str(reply)


def test_a_listener_receives_the_events_of_tasks_and_workers(site):
    seen = set()
    with site.app.connection() as connection:
        receiver = site.app.events.Receiver(connection, {"*": lambda event: seen.add(event["type"])})
        with receiver.consumer_context() as (listening, _, _):
            site.send("step", "watched")
            until(lambda: listening.drain_events(timeout=PATIENCE) or seen >= {"task-succeeded", "worker-heartbeat"})


def test_a_dead_listener_never_fills_the_queue(new_site):
    site = new_site()
    with site.app.connection() as connection:
        with site.app.events.Receiver(connection).consumer_context(wakeup=False):
            pass
    queue = f"{site.name}.task-events"
    for _ in range(20):
        site.admin.request(
            "POST", "/api/v1/ephemeral/push", json={"queue": queue, "messages": [{"payload": "x" * 2**20}]}
        )
    [row] = [row for row in site.get("ephemeral/queues")["queues"] if row["queue"] == queue]
    assert row["drops"]["bounds"] + row["drops"]["ttl"] > 0 and row["options"]["ttlSeconds"] == 60


def test_refused_events_do_not_block_tasks_or_results(new_site):
    with running_broker(**AUTH, QUEEN_EPHEMERAL_QUEUE_MAX_BYTES="1") as url:
        site = new_site([url], task_send_sent_event=True)
        site.worker("-E", "--max-tasks-per-child=10")
        results = [site.send("step", str(n)) for n in range(30)]
        until(results[-1].ready)
        assert [result.get(PATIENCE) for result in results] == [str(n) for n in range(30)]
        until(lambda: "dropped messages" in site.log())


def test_purge_deletes_the_retries_of_its_queue(site):
    site.send("again", "wiped", kwargs={"until": 1, "countdown": 3600, "grow": 60_000}, queen_order="wiped")
    site.wait("wiped", "retried")
    with site.app.connection_for_write(site.broker_url(site.admin_token)) as connection:
        connection.default_channel.queue_purge(f"{site.name}-eu")
        assert site.admin.kv.scan(site.name, "retry/")
        connection.default_channel.queue_purge(site.name)
    assert site.admin.kv.scan(site.name, "retry/") == []

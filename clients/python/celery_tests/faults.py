"""The slow tests: each pool through leader kills, outages, lost acks and crashes."""

import itertools
import os
import signal
import subprocess
import time

import early_acks
import pytest
from rig import AUTH, PATIENCE, Server, free_ports, kill, until

from queen_client import Client, QueenError

LISTENERS = """
import os, signal, shop
shop.app.events.Receiver, shop.app.connection().connect()
for _ in range(1000):
    if (pid := os.fork()) == 0:
        with shop.app.events.Receiver(shop.app.connection()).consumer_context(wakeup=False):
            os.kill(os.getpid(), signal.SIGKILL)
    assert os.waitpid(pid, 0)[1] == signal.SIGKILL
"""


def is_leader(url):
    with Client(url) as client:
        return "leader" in client.request("GET", "/health")["raft"]["role"]


@pytest.fixture
def nodes(tmp_path):
    ports, nodes = free_ports(6), {}
    peers = ",".join(f"{n + 1}=127.0.0.1:{ports[n + 3]}/127.0.0.1:{ports[n]}" for n in range(3))
    common = AUTH | {"QUEEN_RAFT_REPLICATOR": "openraft", "QUEEN_RAFT_PEERS": peers, "QUEEN_RAFT_TOKEN": "secret"}
    common |= {"QUEEN_BIND_ADDR": "127.0.0.1", "QUEEN_RAFT_DISK_HIGH_PCT": "100"}
    try:
        for n in range(3):
            own = {"PORT": str(ports[n]), "QUEEN_RAFT_LISTEN": f"127.0.0.1:{ports[n + 3]}"}
            own |= {"QUEEN_RAFT_NODE_ID": str(n + 1), "QUEEN_RAFT_DIR": str(tmp_path / f"node-{n}")}
            with (tmp_path / f"node-{n}.log").open("w") as log:
                node = subprocess.Popen(os.environ["QUEEN_BIN"], env=common | own, stderr=log, start_new_session=True)
            nodes[f"http://127.0.0.1:{ports[n]}"] = node
        until(lambda: any([is_leader(url) for url in nodes]))
        yield nodes
    finally:
        for node in nodes.values():
            kill(node)


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo", "gevent"])
def test_a_pool_works_through_a_leader_kill(nodes, new_site, pool):
    site = new_site(list(nodes), lease=30)
    worker = site.worker("-E", pool=pool, concurrency=4)
    results = [site.send("step", "long", "gate", queen_key="long")]
    site.wait("long")
    for n, line in itertools.product(range(20), range(5)):
        if (n, line) == (10, 0):
            kill(nodes[until(lambda: next(filter(is_leader, nodes), None))])
            site.open("gate")
        site.send("again", f"line-{line}-{n}", kwargs={"until": 1}, queen_order=line, ignore_result=True)
        results.append(site.send("step", f"loose-{line}-{n}", countdown=n % 2))
    names = [result.get(PATIENCE) for result in results]
    site.drain()
    assert sorted(row["name"] for row in site.journal("lo", "start")) == sorted(names)
    for line in range(5):
        runs = [(row["name"], row["count"]) for row in site.journal(f"line-{line}", "start")]
        assert runs == [(f"line-{line}-{n}", count) for n in range(20) for count in (0, 1)]
    until(lambda: site.app.control.ping(limit=1, timeout=5))
    assert site.token not in str(site.app.control.inspect(limit=1, timeout=PATIENCE).stats())
    worker.terminate()
    assert worker.wait(PATIENCE) == 0


def test_a_worker_resumes_after_an_outage_that_outlasts_its_leases_and_bindings(nodes, new_site):
    site = new_site(list(nodes), lease=10)
    site.worker("-E", concurrency=1)
    results = [site.send("step", f"pay-{n}", "gate", queen_order=n) for n in range(3)]
    until(lambda: site.journal("pay") and site.log().count("] received") == 3)
    for node in nodes.values():
        node.send_signal(signal.SIGSTOP)
    until(lambda: "its process is killed" in site.log() and "will try again" in site.log())
    site.open("gate")
    assert len(site.journal("pay")) == 1
    for node in nodes.values():
        node.send_signal(signal.SIGCONT)
    names = [result.get(PATIENCE) for result in results]
    site.drain()
    assert sorted(row["name"] for row in site.journal("pay", "end")) == names
    until(lambda: site.app.control.ping(limit=1, timeout=5))


def test_a_thousand_killed_listeners_leave_nothing_that_grows(new_site):
    site = new_site(lease=5)
    site.worker("-E", pool="threads")
    listeners = site.python("-c", LISTENERS)
    while listeners.poll() is None:
        site.send("step", "meanwhile", countdown=0.5).get(PATIENCE)
    assert listeners.returncode == 0

    def groups():
        rows = site.get("ephemeral/queues")["queues"]
        return {row["queue"]: row["groups"] for row in rows if row["queue"].startswith(site.name)}

    # The worker's own, for commands and gossip.
    until(lambda: len(site.admin.kv.scan(site.name, "listener/")) == 2)
    before, seen = groups(), set()
    with site.app.connection() as connection:
        receiver = site.app.events.Receiver(connection, {"task-succeeded": lambda event: seen.add(event["uuid"])})
        with receiver.consumer_context() as (listening, _, _):
            result = site.send("step", "afterwards")
            until(lambda: listening.drain_events(timeout=PATIENCE) or result.id in seen)
    assert len(before) == 4 and groups() == before
    assert site.app.control.ping(limit=1, timeout=PATIENCE)
    assert "dropped messages" not in site.log()


@pytest.mark.parametrize("pool", ["threads", "solo", "gevent"])
def test_other_pools_start_an_early_task_once_although_acks_are_lost(new_site, pool):
    early_acks.lose_acks(new_site(), pool)


@pytest.mark.parametrize("pool", ["prefork", "gevent"])
def test_an_early_ack_is_repeated_beyond_the_lease_and_the_time_limit(new_site, pool):
    site = new_site(lease=3)
    with early_acks.lossy_worker(site, pool) as (proxy, _):
        proxy.loses = "responses"
        site.send("early", "task", time_limit=5)
        until(lambda: proxy.lost > 12 or site.journal("task"))
        assert not site.journal("task")
        proxy.loses = None
        site.wait("task", "end")
    assert early_acks.starts(site, "task") == ["task"]


def test_early_tasks_start_once_through_an_outage(server, new_site):
    site = new_site([server.url], lease=4, task_ignore_result=True)
    names = [f"task-{n}" for n in range(8)]
    for name in names:
        site.send("early", name, "gate")
    worker = site.worker()
    until(lambda: len(site.journal("task")) == 2 and site.log().count("] received") >= 8)
    # Celery acks in its loop, which this command passes through.
    until(lambda: site.app.control.ping(limit=1, timeout=5))
    with server.frozen():
        site.open("gate")
        time.sleep(6)
    site.wait("task", "end", count=8)
    if server.is_queen:
        site.drain()
    worker.terminate()
    worker.wait(PATIENCE)
    assert early_acks.starts(site, "task") == names


def test_an_early_task_that_blocks_gevent_starts_once(new_site):
    site = new_site(lease=2, task_ignore_result=True)
    site.worker(pool="gevent")
    site.send("spin", "task", 3)
    until(lambda: "succeeded" in site.log())
    until(lambda: site.depth()["pending"] == 0 or len(site.journal("task")) > 1)
    assert len(site.journal("task")) == 1


def test_early_tasks_start_on_a_full_disk(new_site, tmp_path_factory):
    server = Server("queen", tmp_path_factory.mktemp("full"))
    try:
        site = new_site([server.url], task_ignore_result=True)
        site.worker(concurrency=1)
        for n in range(8):
            site.send("early", f"task-{n}", "gate")
        site.wait("task")
        server.stop()
        server.start(QUEEN_RAFT_DISK_HIGH_PCT="1", QUEEN_RAFT_DISK_LOW_PCT="1")
        with Client(server.url, site.admin_token, deadline=2) as client, pytest.raises(QueenError, match="507"):
            until(lambda: not client.push("probe", 1))
        site.open("gate")
        site.wait("task", "end", count=8)
    finally:
        server.stop()


def test_late_tasks_go_on_through_a_freeze(server, new_site):
    site = new_site([server.url], lease=4, task_ignore_result=True, worker_prefetch_multiplier=1)
    site.worker()
    for name in ("task-short", "task-long"):
        site.send("step", name, name)
    site.wait("task", count=2)
    with server.frozen():
        time.sleep(6)
        site.open("task-short")
        site.wait("task-short", "end")
    until(lambda: not server.is_queen or "has a lease again" in site.log())
    site.open("task-long")
    site.wait("task-long", "end")
    if server.is_queen:
        site.drain()
    assert early_acks.starts(site, "task") == ["task-long", "task-short"]


@pytest.mark.parametrize("reason", ["setting", "limit", "cancel"])
def test_an_unordered_task_that_needs_its_lease_is_killed(new_site, reason):
    site = new_site(lease=6, worker_cancel_long_running_tasks_on_connection_loss=reason == "setting")
    site.worker(concurrency=1)
    result = site.send("step", "task", "never", queen_key="a")
    [run], [message] = site.wait("task"), site.messages(result.id)
    if reason == "limit":
        site.admin.request("PATCH", f"/api/v1/limits/{site.name}", json={"keys": {"a": {"maxInFlight": 1}}})
        # The worker reads the limits once in a lease's length, which has three renewals.
        expiries = set()
        until(lambda: expiries.add(site.messages(result.id)[0]["leaseExpiresAt"]) or len(expiries) > 5)
    if reason == "cancel":
        site.admin.cancel(site.name, message["partition"], message["transactionId"])
    else:
        site.admin.request("POST", f"/api/v1/lease/{run['lease']}/release")
    until(lambda: "its process is killed" in site.log())


def test_sound_tasks_survive_one_that_kills_its_worker(new_site):
    site = new_site(lease=3, task_ignore_result=True)
    site.configure(maxDeliveries=5)
    for _ in range(3):
        site.send("nap", 2)
    killer = site.send("kill_worker")
    command = ("-m", "celery", "-A", "shop", "worker", "-P", "threads", "-c", "4", "--without-mingle", "-Q", site.name)
    while site.depth()["pending"]:
        site.python(*command)
        until(lambda: site.processes[-1].poll() or not site.depth()["pending"])
    assert [it.transaction_id.split(":")[0] for it in site.admin.dead_letters.list(site.name)] == [killer.id]


def test_a_lost_child_counts_as_a_delivery(new_site):
    site = new_site(task_ignore_result=True, worker_lost_wait=0.1)
    site.configure(maxDeliveries=1)
    site.send("die_once", "lost")
    site.worker(concurrency=1)
    until(lambda: list(site.admin.dead_letters.list(site.name)))


@pytest.mark.parametrize("pool", ["prefork", "threads"])
def test_warm_shutdowns_under_load_neither_lose_nor_repeat_early_tasks(new_site, pool):
    site = new_site(task_ignore_result=True)
    names = [f"task-{n:03}" for n in range(300)]
    for name in names:
        site.send("early", name)
    while site.depth()["pending"]:
        count = min(len(site.journal("task", "start")) + 100, len(names))
        worker = site.worker(pool=pool, concurrency=4)
        site.wait("task", count=count)
        worker.terminate()
        worker.wait(PATIENCE)
    assert early_acks.starts(site, "task") == names


def test_a_warm_shutdown_keeps_the_task_that_was_written_to_an_exiting_child(server, new_site):
    site = new_site([server.url], task_ignore_result=True)
    names = [f"task-{n}" for n in range(4)]
    for name in names:
        site.send("early", name)
    worker = site.worker("--max-tasks-per-child=1", concurrency=1)
    site.wait("task", "end")
    if server.is_queen:
        # The child takes a second to exit, and the next task is acked meanwhile.
        until(lambda: site.depth()["pending"] <= 2)
    else:
        # On Redis a task can end before it is acked. The worker's event loop sends acks and answers pings.
        until(lambda: site.app.control.ping(limit=1, timeout=5))
    worker.terminate()
    worker.wait(PATIENCE)
    site.worker(pool="solo")
    if server.is_queen:
        site.drain()
    site.wait("task", count=len(names))
    assert early_acks.starts(site, "task") == names

"""The slow tests: each pool through a leader kill, a long outage, and 1,000 killed listeners."""

import itertools
import os
import signal
import subprocess

import pytest
from rig import AUTH, PATIENCE, free_ports, kill, until

from queen_client import Client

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

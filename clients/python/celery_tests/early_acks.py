"""Scenarios for tasks without `acks_late`. The slow tests repeat them with each pool."""

from contextlib import closing, contextmanager

from lossy import LossyProxy
from rig import PATIENCE, until


def starts(site, prefix):
    return sorted(row["name"] for row in site.journal(prefix, "start"))


@contextmanager
def lossy_worker(site, pool):
    with closing(LossyProxy(site.urls[0])) as proxy:
        direct = site.settings["broker_url"]
        site.settings["broker_url"] = proxy.url.replace("http://", f"queen://:{site.token}@")
        worker = site.worker(pool=pool)
        site.settings["broker_url"] = direct
        yield proxy, worker


def lose_acks(site, pool):
    with lossy_worker(site, pool) as (proxy, worker):
        # The first ack has a receipt, and those after its failure have idempotency keys.
        proxy.loses, proxy.lost = "responses", 0
        site.send("early", "task-first")
        until(lambda: proxy.lost > 1)
        assert not starts(site, "task")
        proxy.loses = None
        site.wait("task-first", "end")
        assert proxy.receipts == 1

        proxy.loses, proxy.lost = "responses", 0
        site.send("early", "task-acked")
        until(lambda: proxy.lost > 1)
        assert not starts(site, "task-acked")
        proxy.loses = None
        site.wait("task-acked", "end")

        # Another consumer gets the task and completes it, while this worker's ack is on its way.
        proxy.loses, proxy.lost = "requests", 0
        site.send("early", "task-taken", queen_key="a")
        until(lambda: proxy.lost > 1)
        site.admin.request("POST", "/api/v1/pause", json={"queue": site.name})
        site.admin.request("POST", f"/api/v1/lease/{proxy.ack['leaseId']}/release")
        ack = {it: proxy.ack[it] for it in ("partitionId", "transactionId", "consumerGroup", "status")}
        site.admin.request("POST", "/api/v1/ack", json=ack)
        site.drain()
        site.admin.request("POST", "/api/v1/resume", json={"queue": site.name})
        proxy.loses = None
        until(lambda: "is not started" in site.log() or starts(site, "task-taken"))
        assert not starts(site, "task-taken")

        proxy.refuses_keys = True
        site.send("early", "task-keyless")
        site.wait("task-keyless", "end")
        proxy.refuses_keys = False

        proxy.loses, proxy.lost = "responses", 0
        site.send("early", "task-last")
        until(lambda: proxy.lost)
        worker.terminate()
        until(lambda: ("waits for the broker" if pool == "prefork" else "Warm shutdown") in site.log())
        proxy.loses = None
        assert worker.wait(PATIENCE) == 0
    if site.depth()["pending"]:
        site.worker(pool="solo")
    site.wait("task-last", "end")
    site.drain()
    assert starts(site, "task") == ["task-acked", "task-first", "task-keyless", "task-last"]

"""Writes the jobs of a fixture with a released Python library. Its argument is the queue."""

import sys
import threading
from dataclasses import dataclass, replace

from queen_client import Client, Job, JobKind, Retry

LIFETIME = 2_000_000_000


@dataclass
class Order:
    order: int


ship = JobKind("ship", Order, queue=sys.argv[1], key=lambda _: "acme", result=str, result_ttl=LIFETIME)
bill = replace(ship, name="bill", partition=lambda it: str(it.order))
handled = threading.Barrier(3, action=lambda: worker.stop())


def handle(_, job: Job):
    if job.transaction_id == "bill-begun":
        job.checkpoint({"page": 3})
    handled.wait()
    if job.transaction_id == "bill-begun":
        raise Retry(delay=86400)
    return job.headers["kind"]


with Client.from_env() as client:
    client.enqueue(bill, Order(1), id="bill-done")
    client.enqueue(ship, Order(1), id="ship-done")
    client.enqueue(bill, Order(2), id="bill-begun")
    worker = client.worker_for("app", [bill.handle(handle), ship.handle(handle)], concurrency=3)
    worker.run()

    for kind in (bill, ship):
        client.enqueue(kind, Order(7), id=f"{kind.name}-waiting")
        client.enqueue(kind, Order(8), id=f"{kind.name}-delayed", delay=LIFETIME)
        debounced = replace(kind, debounce=lambda it: f"order/{it.order}", delay=LIFETIME, max_wait=LIFETIME)
        client.enqueue(debounced, Order(9), id=f"{kind.name}-debounced")
        client.schedule(kind, Order(10), name=f"{kind.name}-yearly", cron="0 0 1 1 *")

"""Bills orders until it is stopped."""

import os
import signal
import time

from queen_client import Client, Job
from shop import Order, bill_order, send_receipt


def report(order: Order, text: str) -> None:
    # One write for each line, because handlers run in threads.
    line = f"{time.strftime('%H:%M:%S')} {order.customer} order {order.number}: {text}\n"
    print(line, end="", flush=True)


def charge(order: Order, attempt: int) -> None:
    """Stands for a call to a bank."""
    time.sleep(1)
    if os.path.exists(f"{order.customer}.declined"):
        error = "card declined"
    elif order.number == 13 and attempt == 1:
        error = "the bank timed out"
    else:
        return
    report(order, error)
    raise RuntimeError(error)


def bill(order: Order, job: Job) -> None:
    job.enqueue(send_receipt, order)
    job.incr("revenue", order.customer, order.amount, ttl=None)
    charge(order, job.attempt)
    report(order, "paid")


with Client.from_env() as client:
    worker = client.worker_for("billing", [bill_order.handle(bill)], concurrency=4, lease=10)
    signal.signal(signal.SIGTERM, lambda *_: worker.stop())  # Lets running jobs finish.
    worker.run()

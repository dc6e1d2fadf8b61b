"""The README's producer and worker."""

import signal
from dataclasses import dataclass

from queen_client import Client, Job, JobKind


@dataclass
class Order:
    customer: str
    number: int

bill_order = JobKind("order.bill", Order, queue="sales", group="billing", partition=lambda order: order.customer)
send_receipt = JobKind("receipt.send", Order, queue="receipts", key=lambda order: order.customer)

def bill(order: Order, job: Job) -> None:  # An exception retries the job.
    print(f"{order.customer}: order {order.number}")
    job.enqueue(send_receipt, order)  # Stored when this job completes, exactly once.
    worker.stop()  # Without this, it runs until Ctrl-C.

with Client.from_env() as client:
    client.enqueue(bill_order, Order("acme", 1))  # Returns when the job is on disk.
    worker = client.worker_for([bill_order.handle(bill)], concurrency=8)
    signal.signal(signal.SIGTERM, lambda *_: worker.stop())  # Lets running jobs finish.
    worker.run()

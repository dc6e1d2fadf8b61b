"""Bills orders until it is stopped."""

import os
import signal
import time

from queen_client import Client, Job


def report(job: Job, text: str) -> None:
    # One write for each line, because handlers run in threads.
    line = f"{time.strftime('%H:%M:%S')} {job.partition} order {job.data['number']}: {text}\n"
    print(line, end="", flush=True)


def charge(job: Job) -> None:
    """Stands for a call to a bank."""
    time.sleep(1)
    if os.path.exists(f"{job.partition}.declined"):
        error = "card declined"
    elif job.data["number"] == 13 and job.attempt == 1:
        error = "the bank timed out"
    else:
        return
    report(job, error)
    raise RuntimeError(error)


def bill(job: Job) -> None:
    job.push("receipts", job.data, partition=job.partition)
    job.incr("revenue", job.partition, job.data["amount"], ttl=None)
    charge(job)
    report(job, "paid")


with Client.from_env() as client:
    worker = client.worker("orders", "billing", bill, concurrency=4, lease=10)
    signal.signal(signal.SIGTERM, lambda *_: worker.stop())  # Lets running jobs finish.
    worker.run()

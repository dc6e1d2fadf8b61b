"""The README's producer and worker."""

import signal

from queen_client import Client, Job


def bill(job: Job) -> None:  # An exception retries the job.
    print(f"{job.partition}: order {job.data['id']}")
    job.push("receipts", job.data)  # Committed with the ack, exactly once.
    worker.stop()  # Without this, it runs until Ctrl-C.

with Client.from_env() as client:
    client.configure("sales", {"preset": "jobs"})  # Backoff, and a fair share for each customer.
    client.push("sales", {"id": 1}, partition="acme")  # Returns when it is on disk.
    worker = client.worker("sales", "billing", bill, concurrency=8)
    signal.signal(signal.SIGTERM, lambda *_: worker.stop())  # Lets running jobs finish.
    worker.run()

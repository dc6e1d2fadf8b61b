"""Pushes three orders and consumes them with a worker. See docs/messages.md."""

import signal

from queen_client import Client, Job


def bill(job: Job) -> None:
    print(f"{job.partition}: order {job.data['id']}")
    if job.data["id"] == 3:
        worker.stop()  # A service omits this, and keeps running.


with Client.from_env() as client:
    for number in (1, 2, 3):
        client.push("example-orders", {"id": number}, partition="customer-42")

    worker = client.worker("example-orders", "billing", bill, concurrency=8, stop_timeout=5)
    signal.signal(signal.SIGTERM, lambda *_: worker.stop())  # Lets running jobs finish.
    worker.run()

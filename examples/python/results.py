"""Pushes a job and waits for its result. See docs/worker-reference.md."""

from threading import Thread

from queen_client import Client, Job


def add(job: Job) -> int:
    return sum(job.data)


with Client.from_env() as client:
    client.configure("example-sums", {"preset": "jobs"})
    worker = client.worker("example-sums", "adders", add, result_ttl=3600)
    Thread(target=worker.run).start()  # Usually a separate process.

    pushed = client.push("example-sums", [1, 2, 3], spread=True)
    print(client.result(pushed, "adders"))

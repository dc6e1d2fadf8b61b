from queen_client import Client, Job, Retry


def bill(job: Job) -> None:
    if job.attempt == 1:
        raise Retry(delay=0.5)  # Any other exception follows the queue's retry policy.
    print(f"{job.partition}: billed order {job.data['id']} in attempt {job.attempt}")
    worker.stop()  # Without this, the worker runs until Ctrl-C.

with Client.from_env() as client:
    # Messages of one partition, or without a partition, run one at a time. Pass spread=True if they need no order.
    client.push("orders", {"id": 1}, partition="customer-42")
    worker = client.worker("orders", "billing", bill, concurrency=8)
    worker.run()  # SIGTERM kills this. A service uses the runner, or calls stop() on that signal.

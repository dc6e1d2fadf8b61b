from queen_client import Client, Job, JobKind, Retry

bill_order = JobKind("order.bill", int, queue="orders", group="billing")  # The payload is the order's number.

def bill(number: int, job: Job) -> None:
    if job.attempt == 1:
        raise Retry(delay=0.5)  # Any other exception follows the queue's retry policy.
    print(f"billed order {number} in attempt {job.attempt}")
    worker.stop()  # Without this, the worker runs until Ctrl-C.

with Client.from_env() as client:
    client.enqueue(bill_order, 1)
    worker = client.worker_for([bill_order.handle(bill)], concurrency=8)
    worker.run()  # SIGTERM kills this. A service uses the runner, or calls stop() on that signal.

"""Turns each order into exactly one invoice and keeps a total. See docs/transactions.md."""

from threading import Thread

from queen_client import Client, Job

ORDERS, INVOICES = "example-sales", "example-invoices"


def invoice(job: Job) -> None:
    amount = job.data["amount"]
    job.push(INVOICES, {"order": job.transaction_id, "amount": amount}, partition=job.partition)
    job.incr("example", "revenue", amount, ttl=None)


def unreliable_invoice(job: Job) -> None:
    """Fails once after it has added its writes, which are then discarded."""
    invoice(job)
    if job.transaction_id == "order-2" and job.attempt == 1:
        raise RuntimeError("simulated failure")


def mail(job: Job) -> None:
    print(f"invoice for {job.data['order']}: {job.data['amount']}")
    if job.data["order"] == "order-3":
        mailer.stop()


with Client.from_env() as client:
    for queue in (ORDERS, INVOICES):
        client.request("DELETE", f"/api/v1/resources/queues/{queue}")
        client.configure(queue, {"retryDelay": 100})
    client.kv.delete("example", "revenue")
    for n in (1, 2, 3):
        client.push(ORDERS, {"amount": 10 * n}, partition="customer-42", transaction_id=f"order-{n}")

    Thread(target=client.worker(ORDERS, "invoicing", unreliable_invoice).run).start()
    mailer = client.worker(INVOICES, "mailer", mail)
    mailer.run()

    if revenue := client.kv.get("example", "revenue"):
        print(f"revenue: {revenue.value}")

"""The workers of docs/from-celery.md. Run them with `python -m queen_client tasks:workers --processes 2`."""

from decimal import Decimal

from queen_client import Client, DeadLetter, Job

client = Client.from_env()


def invoice(job: Job) -> Decimal:
    net = Decimal(job.data["net"])
    if net <= 0:
        raise DeadLetter("nothing to invoice")
    gross = round(net * Decimal("1.2"), 2)
    job.push("emails", {"to": job.data["customer"], "text": f"You owe {gross}"}, spread=True)
    return gross


def email(job: Job) -> None:
    print(f"to {job.data['to']}: {job.data['text']}", flush=True)


workers = [
    client.worker("invoices", "shop", invoice, concurrency=8, time_limit=60, stop_timeout=5, result_ttl=3600),
    client.worker("emails", "shop", email, concurrency=8, time_limit=60, stop_timeout=5),
]

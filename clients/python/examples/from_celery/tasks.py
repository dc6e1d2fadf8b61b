"""The kinds and the worker of docs/from-celery.md. Run it with `python -m queen_client tasks:worker --processes 2`."""

from dataclasses import dataclass
from decimal import Decimal

from queen_client import Client, DeadLetter, Job, JobKind


@dataclass
class Order:
    customer: str
    net: Decimal


@dataclass
class Email:
    to: str
    text: str


make_invoice = JobKind("invoice", Order, queue="invoices", group="shop", result=Decimal, result_ttl=3600)
send_email = JobKind("email", Email, queue="emails", group="shop")


def invoice(order: Order, job: Job) -> Decimal:
    if order.net <= 0:
        raise DeadLetter("nothing to invoice")
    gross = round(order.net * Decimal("1.2"), 2)
    job.enqueue(send_email, Email(order.customer, f"You owe {gross}"))
    return gross


def email(message: Email, job: Job) -> None:
    print(f"to {message.to}: {message.text}", flush=True)


client = Client.from_env()
handlers = [make_invoice.handle(invoice), send_email.handle(email)]
worker = client.worker_for(handlers, concurrency=8, time_limit=60, stop_timeout=5)

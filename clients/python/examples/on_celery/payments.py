"""A Celery application on Queen. Start `celery -A payments worker`, and then run this file."""

# mypy: allow-untyped-decorators

from celery import Celery

import queen_client.celery  # noqa: F401

app = Celery("payments", broker="queen://", backend="rpc://")
app.conf.worker_prefetch_multiplier = 1  # A prefetched task's wait would count as run time.


@app.task(acks_late=True, reject_on_worker_lost=True)
def charge(account: int, cents: int) -> str:
    return f"charged {cents} to account {account}"


@app.task(acks_late=True, queen_key=lambda customer, month: customer)
def invoice(customer: str, month: str) -> str:
    return f"invoiced {customer} for {month}"


if __name__ == "__main__":
    charged = charge.apply_async((7, 1200), queen_key="acme", queen_order="account-7")
    invoiced = invoice.delay("acme", "May")
    print(charged.get(timeout=60), invoiced.get(timeout=60), sep="\n")

"""An application's own tests. `queen_url` needs `queen` in the path, or its location in QUEEN_BIN."""

from decimal import Decimal

from tasks import Order, invoice, make_invoice

from queen_client import Client, Job
from queen_client.testing import make_job, writes_of


def test_an_invoice_sends_an_email() -> None:
    order = Order("ada", Decimal("10.00"))
    job = make_job(order)
    assert invoice(order, job) == Decimal("12.00")
    assert [it.kind for it in writes_of(job).jobs] == ["email"]


def test_with_a_broker(queen_url: str) -> None:
    def once(order: Order, job: Job) -> Decimal:
        worker.stop()
        return invoice(order, job)

    with Client(queen_url) as client:
        handle = client.enqueue(make_invoice, Order("ada", Decimal(5)))
        worker = client.worker_for([make_invoice.handle(once)])
        worker.run()
        assert handle.result() == Decimal("6.00")

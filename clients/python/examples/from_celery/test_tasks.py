"""An application's own tests. `queen_url` needs `queen` in the path, or its location in QUEEN_BIN."""

from decimal import Decimal

from tasks import invoice

from queen_client import Client, Job
from queen_client.testing import make_job, writes_of


def test_an_invoice_sends_an_email() -> None:
    job = make_job({"customer": "ada", "net": Decimal("10.00")})
    assert invoice(job) == Decimal("12.00")
    assert [message.queue for message in writes_of(job).pushes] == ["emails"]


def test_with_a_broker(queen_url: str) -> None:
    def once(job: Job) -> Decimal:
        worker.stop()
        return invoice(job)

    with Client(queen_url) as client:
        pushed = client.push("invoices", {"customer": "ada", "net": 5})
        worker = client.worker("invoices", "shop", once, result_ttl=60)
        worker.run()
        assert client.result(pushed, "shop") == "6.00"

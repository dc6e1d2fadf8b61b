"""The shop's kinds of job."""

from dataclasses import dataclass

from queen_client import JobKind


@dataclass
class Order:
    customer: str
    number: int
    amount: int


bill_order = JobKind(
    "order.bill", Order, queue="orders", partition=lambda order: order.customer, id=lambda order: str(order.number)
)
send_receipt = JobKind("receipt.send", Order, queue="receipts", partition=lambda order: order.customer)

"""Places orders. Usage: python order.py CUSTOMER NUMBER..."""

import sys

from queen_client import Client
from shop import Order, bill_order

customer, *numbers = sys.argv[1:]
with Client.from_env() as client:
    for number in numbers:
        job = client.enqueue(bill_order, Order(customer, int(number), amount=10))
        if job.duplicate:
            print(f"{customer} has already placed order {number}")

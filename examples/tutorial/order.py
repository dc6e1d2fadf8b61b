"""Places orders. Usage: python order.py CUSTOMER NUMBER..."""

import sys

from queen_client import Client

customer, *numbers = sys.argv[1:]
with Client.from_env() as client:
    for number in numbers:
        order = {"number": int(number), "amount": 10}
        pushed = client.push("orders", order, partition=customer, transaction_id=number)
        if pushed.duplicate:
            print(f"{customer} has already placed order {number}")

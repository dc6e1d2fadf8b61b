"""Retries a failing job until it becomes a dead letter, and replays it. See docs/retries.md."""

from threading import Event, Thread

from queen_client import Client, Job, JobKind

QUEUE = "example-payments"
payment = JobKind("payment", str, queue=QUEUE, group="billing", partition=lambda _: "customer-42")
blocked_cards = {"card-1"}
charged = {"card-1": Event(), "card-2": Event()}


def charge_card(card: str) -> None:
    """Stands in for a payment provider."""
    if card in blocked_cards:
        raise ValueError("card declined")
    charged[card].set()


with Client.from_env() as client:
    client.request("DELETE", f"/api/v1/resources/queues/{QUEUE}")
    client.configure(QUEUE, {"preset": "jobs", "retryLimit": 2, "retryDelay": 100})

    def charge(card: str, job: Job) -> None:
        print(f"{job.transaction_id}: attempt {job.attempt}")
        charge_card(card)  # Raises an exception if the card is declined.

    for n in (1, 2):
        client.enqueue(payment, f"card-{n}", id=f"payment-{n}")
    Thread(target=client.worker_for([payment.handle(charge)]).run).start()

    # The second payment runs only after the first has become a dead letter.
    charged["card-2"].wait()
    blocked_cards.clear()

    for letter in client.dead_letters.iterate(QUEUE):
        print(f"dead letter {letter.transaction_id}: {letter.error}")
    client.dead_letters.replay_all(QUEUE, failed_group_only=True)

    charged["card-1"].wait()

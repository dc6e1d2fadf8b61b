"""Unordered and ordered plain messages in one queue. It runs until Ctrl-C."""

from queen_client import Client, Job


def send(job: Job) -> None:
    # One write for each line, because handlers run in threads.
    print(f"{job.data}\n", end="", flush=True)


with Client.from_env() as client:
    client.configure("mail", {"preset": "jobs"})
    client.push("mail", {"to": "ada"}, key="acme", spread=True)  # unordered, and fair between customers
    client.push("mail", {"step": 1}, partition="acme/17")  # in order, within the same share
    client.worker("mail", "senders", send, concurrency=8).run()

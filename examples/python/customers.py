"""Pushes a customer's unordered job, and limits that customer. See docs/worker-reference.md."""

from queen_client import Client

QUEUE = "example-mail"

with Client.from_env() as client:
    client.configure(QUEUE, {"preset": "jobs"})
    client.configure_keys(QUEUE, max_in_flight=16)
    client.push(QUEUE, {"to": "ada"}, key="acme", spread=True)
    client.limit_key(QUEUE, "acme", rate_per_second=50, max_in_flight=4)
    print(client.key_backlog(QUEUE, "acme").backlog)

    print(f"purged {client.purge_key(QUEUE, 'acme').messages}")

"""The workers. Run them with `python -m queen_client service:workers`."""

from delivery import deliver
from endpoints import ENDPOINTS
from queen_client import Client

# A missing secret stops the start, instead of failing every event.
for endpoint in ENDPOINTS.values():
    endpoint.secret()

client = Client.from_env()
workers = [
    client.worker("webhooks", "delivery", deliver, concurrency=16, time_limit=45, stop_timeout=20),
    client.worker("webhooks-bulk", "delivery", deliver, concurrency=4, time_limit=45, stop_timeout=20),
]

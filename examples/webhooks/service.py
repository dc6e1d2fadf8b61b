"""The workers. Run them with `python -m queen_client service:workers`."""

from functools import partial

from delivery import deliver
from endpoints import ENDPOINTS
from queen_client import AsyncClient

# A missing secret stops the start, instead of failing every event.
for endpoint in ENDPOINTS.values():
    endpoint.secret()

client = AsyncClient.from_env()
handler = partial(deliver, client)
workers = [
    client.worker("webhooks", "delivery", handler, concurrency=16, time_limit=45, stop_timeout=20),
    client.worker("webhooks-bulk", "delivery", handler, concurrency=4, time_limit=45, stop_timeout=20),
]

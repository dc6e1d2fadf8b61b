"""The workers. Run them with `python -m queen_client service:workers`."""

from functools import partial

from delivery import deliver
from endpoints import ENDPOINTS
from events import bulk_webhook, webhook
from queen_client import AsyncClient

# A missing secret stops the start, instead of failing every event.
for endpoint in ENDPOINTS.values():
    endpoint.secret()

client = AsyncClient.from_env()
handler = partial(deliver, client)
workers = [
    client.worker_for([webhook.handle(handler)], concurrency=16, time_limit=45, stop_timeout=20),
    client.worker_for([bulk_webhook.handle(handler)], concurrency=4, time_limit=45, stop_timeout=20),
]

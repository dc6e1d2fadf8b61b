"""The producer. Your application calls `publish`."""

import argparse
import re
from typing import Any

from endpoints import ENDPOINTS
from events import Event, bulk_webhook, webhook
from queen_client import Client


def publish(client: Client, endpoint: str, event_id: str, body: dict[str, Any]) -> None:
    # The ID is sent as a header, and dots separate the parts of the signed text.
    if not re.fullmatch(r"[A-Za-z0-9_-]{1,128}", event_id):
        raise ValueError(f"invalid event ID {event_id!r}: use 1 to 128 letters, digits, _ or -")
    kind = bulk_webhook if ENDPOINTS[endpoint].queue == bulk_webhook.queue else webhook
    client.enqueue(kind, Event(endpoint, event_id, body))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Publishes a sample event for each ID.")
    parser.add_argument("endpoint", choices=ENDPOINTS)
    parser.add_argument("ids", nargs="+", metavar="ID")
    arguments = parser.parse_args()
    with Client.from_env() as client:
        for event_id in arguments.ids:
            publish(client, arguments.endpoint, event_id, {"id": event_id, "type": "sample"})

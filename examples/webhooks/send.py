"""The producer. Your application calls `publish`."""

import argparse
import re

from endpoints import ENDPOINTS
from queen_client import Client


def publish(client: Client, endpoint: str, event_id: str, event: object) -> None:
    # The ID is sent as a header, and dots separate the parts of the signed text.
    if not re.fullmatch(r"[A-Za-z0-9_-]{1,128}", event_id):
        raise ValueError(f"invalid event ID {event_id!r}: use 1 to 128 letters, digits, _ or -")
    client.push(ENDPOINTS[endpoint].queue, event, partition=endpoint, transaction_id=event_id)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Publishes a sample event for each ID.")
    parser.add_argument("endpoint", choices=ENDPOINTS)
    parser.add_argument("ids", nargs="+", metavar="ID")
    arguments = parser.parse_args()
    with Client.from_env() as client:
        for event_id in arguments.ids:
            publish(client, arguments.endpoint, event_id, {"id": event_id, "type": "sample"})

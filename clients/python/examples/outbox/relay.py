"""Moves the rows of the table `outbox` to Queen, each exactly once. docs/outbox.md explains the design.

It reads DATABASE_URL, QUEEN_URL (one or more URLs, separated by commas) and QUEEN_TOKEN.
"""

import logging
import os
import sys
import time
from typing import Any

import psycopg

from queen_client import Client, Conflict, Transaction, Unavailable

NAMESPACE = "outbox"
POLL_SECONDS = 0.1

log = logging.getLogger("relay")


def relay_batch(database: psycopg.Connection[Any], queen: Client, name: str) -> None:
    # The broker is read first, so what it has received can never be ahead of the claim.
    marker = queen.kv.get(NAMESPACE, name)
    received = marker.value if marker else {"batch": 0, "token": ""}
    [(batch, token)] = database.execute("SELECT batch, token FROM outbox_claim()").fetchall()
    claimed = {"batch": batch, "token": token}
    query = "SELECT id, queue, key, payload FROM outbox WHERE batch = %s ORDER BY position"
    rows = database.execute(query, [batch]).fetchall()

    if rows and received["batch"] == batch - 1:
        writes = Transaction()
        for row_id, queue, key, payload in rows:
            writes.push(queue, payload, partition=key, headers={"outbox-id": str(row_id)})
        # The messages are stored only together with the marker, and only if nobody has moved it since it was read.
        writes.put(NAMESPACE, name, claimed, ttl=None, expect=marker.version if marker else 0)
        try:
            queen.commit(writes)
        except Conflict:
            return  # Another relay was faster.
    elif received != claimed:
        # Either another relay has moved on meanwhile, or one side has lost writes.
        if queen.kv.get(NAMESPACE, name) == marker:
            sys.exit(f"the broker has {received}, the database has {claimed}: see 'After a restore' in docs/outbox.md")
        return
    # The broker has the batch, from this relay or from one that ended before it could delete the rows.
    database.execute("DELETE FROM outbox WHERE batch = %s", [batch])


def relay(database: psycopg.Connection[Any], queen: Client) -> None:
    # A claim must be durable before it is sent, and must see what was committed while it waited for its lock.
    database.execute("SET synchronous_commit = on")
    database.execute("SET default_transaction_isolation = 'read committed'")
    [(name,)] = database.execute("SELECT name FROM outbox_state").fetchall()
    while True:
        if database.execute("SELECT 1 FROM outbox ORDER BY position LIMIT 1").fetchone():
            relay_batch(database, queen, name)
        else:
            time.sleep(POLL_SECONDS)


def main() -> None:
    url = os.environ["DATABASE_URL"]
    with Client(os.environ.get("QUEEN_URL", "http://localhost:6632"), os.environ.get("QUEEN_TOKEN")) as queen:
        while True:
            try:
                with psycopg.connect(url, autocommit=True, application_name="outbox relay") as database:
                    relay(database, queen)
            except (psycopg.OperationalError, Unavailable) as error:
                log.warning("starting again in a second: %s", error)
                time.sleep(1)


if __name__ == "__main__":
    main()

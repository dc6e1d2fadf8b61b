"""Moves the rows of the table `outbox` to Queen, each exactly once. docs/outbox.md explains the design.

It reads DATABASE_URL, QUEEN_URL (one or more URLs, separated by commas), QUEEN_TOKEN and QUEEN_CA_FILE.
"""

import logging
import os
import re
import sys
import time
from collections.abc import Iterator, Sequence
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo
from psycopg.errors import NoDataFound, ReadOnlySqlTransaction

from queen_client import Client, Conflict, Forbidden, Full, Invalid, JobKind, Json, Transaction, Unavailable

NAMESPACE = "outbox"
POLL_SECONDS = 0.1
PAUSE_SECONDS_MAX = 64
# A silent host is given up after 5 seconds, also on an open connection. DATABASE_URL can set other values.
TIMEOUTS = {
    "connect_timeout": 5,
    "keepalives_idle": 2,
    "keepalives_interval": 1,
    "keepalives_count": 3,
    "tcp_user_timeout": 5000,
}

# A claim must be durable before it is sent, and must see what was committed while it waited for its lock.
SETTINGS = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = on; "

# A queue and a key.
Key = tuple[str, str]
# An ID, its key, a payload as JSON text, and its kind if it is a job.
Row = tuple[int, Key, str, str | None]

log = logging.getLogger("relay")


class Pauses:
    """The keys whose first row was refused. They wait for a second, and twice as long each time that none is sent."""

    def __init__(self) -> None:
        # The end and the length of each pause.
        self._pauses: dict[Key, tuple[float, float]] = {}

    def current(self) -> list[Key]:
        now = time.monotonic()
        self._pauses = {key: pause for key, pause in self._pauses.items() if now < pause[0] + PAUSE_SECONDS_MAX}
        return [key for key, (end, _) in self._pauses.items() if now < end]

    def update(self, sent: set[Key], refused: dict[Key, str]) -> None:
        for key in sent:
            self._pauses.pop(key, None)
        for key in refused:
            length = min(self._pauses[key][1] * 2, PAUSE_SECONDS_MAX) if key in self._pauses else 1
            self._pauses[key] = time.monotonic() + length, length
        if refused:
            log.warning("rows of %d keys stay in the table, such as %s: %s", len(refused), *min(refused.items()))


def execute(database: psycopg.Connection[Any], statement: str, values: Sequence[object] = ()) -> list[Any]:
    """Runs a statement in a transaction of its own, and returns its rows.

    It leaves no setting and no prepared statement in the session, which a connection pooler may share with the
    application. The whole transaction is sent as one message, so a relay that hangs cannot keep it open.
    """
    # This cursor quotes the values itself. With parameters, the server accepts only one statement in a message.
    with psycopg.ClientCursor(database) as cursor:
        cursor.execute(SETTINGS + statement, values)
        while cursor.nextset():
            pass
        return cursor.fetchall() if cursor.description else []


def parts_to_try(rows: list[Row]) -> Iterator[list[Row]]:
    """Yields the next part after each refusal. It has the first rows of each of its keys, so none overtakes another."""
    yield rows
    keys = list(dict.fromkeys(key for _, key, *_ in rows))
    if len(keys) > 1:
        for half in set(keys[: len(keys) // 2]), set(keys[len(keys) // 2 :]):
            yield from parts_to_try([row for row in rows if row[1] in half])
    elif len(rows) > 1:
        yield from parts_to_try(rows[: len(rows) // 2])


def add(writes: Transaction, row: Row) -> None:
    row_id, (queue, key), payload, kind = row
    headers = {"outbox-id": str(row_id)}
    if kind is None:
        writes.push(queue, Json(payload), partition=key, headers=headers)
    else:
        # Such a key asks for no order. A kind says that by having no partition.
        partition = None if re.fullmatch("spread-[0-9]+", key) else lambda _: key
        writes.enqueue(JobKind(kind, object, queue=queue, partition=partition), Json(payload), headers=headers)


def send(queen: Client, rows: list[Row], name: str, claimed: dict[str, Any], version: int, pauses: Pauses) -> list[int]:
    """Commits the batch, or a part that is accepted. Returns the IDs of the other rows, which the marker has too."""

    def commit(part: list[Row]) -> list[int]:
        writes = Transaction()
        for row in part:
            add(writes, row)
        unsent = sorted({row[0] for row in rows} - {row[0] for row in part})
        # The messages are stored only together with the marker, and only if nobody has moved it since it was read.
        writes.put(NAMESPACE, name, claimed | {"unsent": unsent} if unsent else claimed, ttl=None, expect=version)
        queen.commit(writes)
        pauses.update({key for _, key, *_ in part}, refused)
        return unsent

    refused: dict[Key, str] = {}
    for part in parts_to_try(rows):
        try:
            return commit(part)
        except (Full, Invalid, Forbidden) as error:
            if all(key == part[0][1] for _, key, *_ in part):
                refused[part[0][1]] = str(error)
    # The marker alone closes the batch, so that no other relay can still send it.
    return commit([])


def relay_batch(database: psycopg.Connection[Any], queen: Client, name: str, pauses: Pauses) -> None:
    # The broker is read first, so what it has received can never be ahead of the claim.
    marker = queen.kv.get(NAMESPACE, name)
    received = dict(marker.value) if marker else {"batch": 0, "token": ""}
    unsent = received.pop("unsent", [])
    paused = pauses.current()
    names = [[queue for queue, _ in paused], [key for _, key in paused]]
    [(batch, token)] = execute(database, "SELECT batch, token FROM outbox_claim(%s, %s)", names)
    claimed = {"batch": batch, "token": token}
    query = "SELECT id, queue, key, payload::text, kind FROM outbox WHERE batch = %s ORDER BY position"
    rows = [(row[0], (row[1], row[2]), row[3], row[4]) for row in execute(database, query, [batch])]

    if rows and received["batch"] == batch - 1:
        try:
            unsent = send(queen, rows, name, claimed, marker.version if marker else 0, pauses)
        except Conflict:
            return  # Another relay was faster.
    elif received != claimed:
        # Either another relay has moved on meanwhile, or one side has lost writes.
        if queen.kv.get(NAMESPACE, name) == marker:
            sys.exit(f"the broker has {received}, the database has {claimed}: see 'After a restore' in docs/outbox.md")
        return
    # The broker has the batch, from this relay or from one that ended before it could delete the rows.
    if unsent:
        execute(database, "UPDATE outbox SET batch = NULL WHERE batch = %s AND id = ANY(%s)", [batch, unsent])
    execute(database, "DELETE FROM outbox WHERE batch = %s", [batch])
    if paused and not rows:
        time.sleep(POLL_SECONDS)


def name_of(database: psycopg.Connection[Any]) -> str:
    """The name of the outbox. A copy of the schema has none, and starts as a new outbox."""
    while not (state := execute(database, "SELECT name FROM outbox_state")):
        if execute(database, "SELECT 1 FROM outbox WHERE batch IS NOT NULL LIMIT 1"):
            sys.exit("outbox_state is empty, and rows may have been sent: see 'After a restore' in docs/outbox.md")
        execute(database, "INSERT INTO outbox_state DEFAULT VALUES ON CONFLICT DO NOTHING")
    return str(state[0][0])


def relay(database: psycopg.Connection[Any], queen: Client) -> None:
    name, pauses = name_of(database), Pauses()
    log.info("reading the outbox %s on %s, port %s", name, database.info.host, database.info.port)
    while True:
        if execute(database, "SELECT 1 FROM outbox ORDER BY position LIMIT 1"):
            relay_batch(database, queen, name, pauses)
        elif execute(database, "SHOW transaction_read_only") == [("on",)]:
            # After a failover, new rows may appear only on another server.
            raise ReadOnlySqlTransaction("the database has become read-only")
        else:
            time.sleep(POLL_SECONDS)


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(message)s")
    url = make_conninfo("", **TIMEOUTS | conninfo_to_dict(os.environ["DATABASE_URL"]))
    with Client.from_env() as queen:
        while True:
            try:
                # If the URL names several hosts, this selects the one that accepts writes.
                with psycopg.connect(
                    url, autocommit=True, application_name="outbox relay", target_session_attrs="read-write"
                ) as database:
                    relay(database, queen)
            except (psycopg.OperationalError, NoDataFound, ReadOnlySqlTransaction, Unavailable) as error:
                log.warning("starting again in a second: %s", error)
                time.sleep(1)


if __name__ == "__main__":
    main()

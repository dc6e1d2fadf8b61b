"""Tasks with an `eta` as timers, and their revocation.

`revoke` knows only a task's ID, and its token may not list timers. Each timer is therefore committed
with an index key that starts with that ID.
"""

import hashlib
import math
import time
from datetime import datetime
from typing import Any
from urllib.parse import quote

from .._encoding import encode, route, with_query
from .._errors import Conflict, Forbidden, NotFound
from .._runtime import log
from .._transaction import Transaction
from .._transport import Request, Transport
from ._broker import Broker
from ._envelope import Envelope
from ._names import GROUP

# How long the keys outlast the time at which the task is due, in seconds.
_INDEX_MARGIN = 600
_REVOKED_MARGIN = 86_400
_PAGE = 200


def schedule(broker: Broker, queue: str, envelope: Envelope, due: datetime, options: dict[str, Any]) -> None:
    headers, writes = envelope["headers"], broker.client.transaction()
    unique = hashlib.sha256(f"{queue}/{options['transaction_id']}".encode()).hexdigest()[:32]
    timer = writes.push_later(queue, envelope, at=due, **options)
    # A chord waits until a worker reports its revoked member, so that timer must still fire.
    entry = {} if headers.get("group") else {"queue": queue, "timer": timer}
    index(broker, writes, index_key(headers["id"], unique), entry | {"due": due.timestamp()})
    try:
        broker.client.commit(writes, idempotency_key=unique)
    except Conflict as error:
        # That code means that an earlier attempt of this publish has committed.
        if error.code != "idempotency_key_reused":
            raise


def index_key(task_id: object, name: str) -> str:
    return f"eta/{_segment(task_id)}/{name}"


def index(broker: Broker, writes: Transaction, key: str, entry: dict[str, Any]) -> None:
    writes.put(broker.names.kv, key, entry, ttl=seconds_until(entry["due"]) + _INDEX_MARGIN)


def revoked_key(task_id: object) -> str:
    return f"revoked/{_segment(task_id)}"


def revoke(broker: Broker, task_ids: list[object]) -> None:
    """Cancels the timers, and leaves a mark for messages that are already in their queue."""
    client, namespace = broker.client, broker.names.kv
    for task_id in task_ids:
        entries = client.kv.scan(namespace, index_key(task_id, ""))
        wait = seconds_until(max((entry.value["due"] for entry in entries), default=0))
        client.kv.put(namespace, revoked_key(task_id), True, ttl=wait + _REVOKED_MARGIN)
        # Read again: a worker that stores a retry after this sees the mark.
        for entry in client.kv.scan(namespace, index_key(task_id, "")):
            if "timer" in entry.value:
                writes = client.transaction()
                writes.cancel_timer(entry.value["queue"], entry.value["timer"])
                writes.delete(namespace, entry.key)
                client.commit(writes)
            elif "message" in entry.value:
                core = client._cores.available()
                try:
                    core.runtime.run(wake(core.transport, entry.value["message"]))
                except (Forbidden, NotFound) as error:
                    log.warning("cannot end the wait of the revoked task %s: %s", task_id, error)


async def wake(transport: Transport, message: dict[str, Any]) -> None:
    """Ends the wait of an ordered retry that is marked as revoked, so that a worker discards it."""
    query = {"queue": message["queue"], "partition": message["partition"], "consumerGroup": GROUP}
    path = with_query(route("resources", "partition-lag"), query)
    rows = await transport.call(Request("GET", path, None, lambda body: list(body["partitions"])))
    # This ack would end the lease of a running task. One that is leased after the check never runs.
    if any(row["offset"] == message["offset"] and row["reason"] not in ("leased", "held") for row in rows):
        ack = message["ack"] | {"consumerGroup": GROUP, "status": "retry", "delayMs": 1, "waitingForRoom": True}
        # It is rolled back if the message has been settled meanwhile.
        body = encode({"operations": [{"type": "ack", **ack}]})
        await transport.call(Request("POST", route("transaction"), body, lambda it: it["success"]))


def cancel_all(broker: Broker, queue: str) -> int:
    """Recurring timers stay, because Celery has not set them."""
    total, after = 0, None
    while True:
        page = broker.client.request("GET", route("timers", queue), query={"limit": _PAGE, "after": after})
        keys = [row["timerKey"] for row in page["rows"] if not row.get("cron")]
        if keys:
            operations = [{"op": "cancel", "queue": queue, "timerKey": key} for key in keys]
            results = broker.client.request("POST", route("timers"), json=operations, repeatable=True)["results"]
            total += sum(result["status"] == "cancelled" for result in results)
        if (after := page["nextAfter"]) is None:
            return total


def seconds_until(due: float) -> int:
    return min(max(math.ceil(due - time.time()), 0), 2**30)


def _segment(task_id: object) -> str:
    """A task's ID can be any text, and a key's length is limited."""
    text = quote(str(task_id), safe="", errors="replace")
    return text if len(text) <= 128 else hashlib.sha256(text.encode()).hexdigest()

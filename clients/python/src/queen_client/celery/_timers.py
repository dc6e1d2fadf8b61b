"""Tasks with an `eta` as timers, and their revocation.

`revoke` knows only a task's ID, and its token may not list timers. Each timer is therefore committed
with an index key that starts with that ID.
"""

import hashlib
import math
import time
from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import Any, TypeVar
from urllib.parse import quote

from .._encoding import encode, route, with_query
from .._errors import Conflict, Forbidden, Invalid, NotFound
from .._runtime import log
from .._transaction import Transaction
from .._transport import Request, Transport
from ._broker import Broker
from ._envelope import Envelope
from ._names import GROUP

T = TypeVar("T")

# How long the keys outlast the time at which the task is due, in seconds.
_INDEX_MARGIN = 600
_REVOKED_MARGIN = 86_400
_PAGE = 200
# A task rarely has more index keys. Each counts towards the limit of keys in one request.
_ENTRIES = 4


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
    _in_batches(partial(_revoke, broker), list(dict.fromkeys(map(str, task_ids))))


def _in_batches(function: Callable[[list[T]], None], items: list[T], size: int = _PAGE) -> None:
    for start in range(0, len(items), size):
        batch = items[start : start + size]
        try:
            function(batch)
        except Invalid:
            if len(batch) == 1:
                raise
            # The broker's limits for one request can be below their defaults.
            _in_batches(function, items[start:], len(batch) // 2)
            return


def _revoke(broker: Broker, task_ids: list[str]) -> None:
    marks = broker.client.transaction()
    for task_id, entries in _read_index(broker, task_ids).items():
        wait = seconds_until(max((entry["due"] for entry in entries.values()), default=0))
        marks.put(broker.names.kv, revoked_key(task_id), True, ttl=wait + _REVOKED_MARGIN)
    broker.client.commit(marks)
    timers = []
    # Read again: a worker that stores a retry after this sees the mark.
    for task_id, entries in _read_index(broker, task_ids).items():
        for key, entry in entries.items():
            if "timer" in entry:
                timers.append((key, entry))
            elif "message" in entry:
                core = broker.client._cores.available()
                try:
                    core.runtime.run(wake(core.transport, entry["message"]))
                except (Forbidden, NotFound) as error:
                    log.warning("cannot end the wait of the revoked task %s: %s", task_id, error)
    _in_batches(partial(_cancel, broker), timers)


def _read_index(broker: Broker, task_ids: list[str]) -> dict[str, dict[str, Any]]:
    client, namespace, found = broker.client, broker.names.kv, {}
    reads = [{"op": "getPrefix", "ns": namespace, "prefix": index_key(it, ""), "limit": _ENTRIES} for it in task_ids]
    pages = client.request("POST", route("kv"), json=reads, repeatable=True)["results"]
    for task_id, page in zip(task_ids, pages, strict=True):
        if page["nextAfter"] is None and not page.get("truncated"):
            found[task_id] = {row["key"]: row["value"] for row in page["rows"]}
        else:
            found[task_id] = {it.key: it.value for it in client.kv.scan(namespace, index_key(task_id, ""))}
    return found


def _cancel(broker: Broker, timers: list[tuple[str, Any]]) -> None:
    writes = broker.client.transaction()
    for key, entry in timers:
        writes.cancel_timer(entry["queue"], entry["timer"])
        writes.delete(broker.names.kv, key)
    broker.client.commit(writes)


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

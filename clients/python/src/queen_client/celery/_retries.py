"""An ordered retry or replacement: the message stays first, and a key holds the new envelope."""

import base64
import json
import time
import zlib
from time import monotonic
from typing import Any

from .. import _lease
from .._errors import Conflict, Unavailable
from .._job import Job, WaitForRoom
from .._runtime import log
from .._state import Entry
from .._transaction import Transaction
from . import _envelope, _sealing, _timers
from ._broker import Broker
from ._envelope import Envelope

# Below the default limit of a value.
_PART_BYTES = 48_000
# The task's ack deletes the record. This is for a message that ends in another way, as by a purge.
_TTL_MARGIN = 90 * 86_400
_WAIT_MAX = 30 * 86_400


def record_key(job: Job) -> str:
    """A replayed dead letter has another offset, and so starts afresh."""
    return f"retry/{job.message_id}-{job.offset}"


def further_keys(record: Entry) -> list[str]:
    return [f"{record.key}/{number}" for number in range(1, record.value["parts"])]


def keys_in(broker: Broker, queue: str) -> list[str]:
    entries = broker.client.kv.scan(broker.names.kv, "retry/")
    records = [it for it in entries if isinstance(it.value, dict) and it.value.get("queue") == queue]
    return [key for record in records for key in (record.key, *further_keys(record))]


def envelope_of(record: Entry, further: list[Entry], secret: str) -> Envelope:
    """Raises ValueError if the record is incomplete."""
    text = record.value["text"] + "".join(part.value for part in further)
    try:
        return _envelope.unpack(json.loads(zlib.decompress(_sealing.unseal(secret, base64.b64decode(text)))))
    except (zlib.error, ValueError) as error:
        raise ValueError(f"the key {record.key} with the task's retry is damaged: {error}") from error


def wait_for(record: Entry) -> WaitForRoom:
    """The only ack that delays just one partition and does not count towards `maxDeliveries`."""
    delay = min(max(record.value["due"] - time.time(), 0.001), _WAIT_MAX)
    return WaitForRoom(delay, f"Celery retry {record.value['retries']} of an ordered task")


def remove(writes: Transaction, namespace: str, key: str, record: Entry | None) -> None:
    """Rolls `writes` back if the task has stored a retry since `record` was read."""
    if record is None:
        writes._write("check", namespace, key, expect=0, required=True)
        return
    writes.delete(namespace, key, expect=record.version)
    for further in further_keys(record):
        writes.delete(namespace, further)


def store(broker: Broker, delivery: dict[str, Any], envelope: Envelope) -> None:
    """Outlasts an outage, because Celery rejects a task whose retry cannot be published."""
    while True:
        try:
            # In this order: if the lease ends after its check, a later delivery's write changes
            # the version, and this one cannot replace it.
            previous = broker.client.kv.get(broker.names.kv, delivery["record"])
            if not _is_leased(broker, delivery):
                log.warning("task %s has lost its lease, so its next delivery replaces this retry", delivery["id"])
                return
            broker.client.commit(_writes(broker, delivery, envelope, previous))
            return
        except (Unavailable, Conflict) as error:
            log.warning("cannot store the retry of task %s yet: %s", delivery["id"], error)


def _is_leased(broker: Broker, delivery: dict[str, Any]) -> bool:
    core = broker.client._cores.available()
    deadline = monotonic() + core.transport.deadline
    extension = _lease.extend(core.transport, delivery["lease"], broker.settings.lease, deadline)
    _, held = core.runtime.run(extension).value
    return delivery["partition"] in held


def _writes(broker: Broker, delivery: dict[str, Any], envelope: Envelope, previous: Entry | None) -> Transaction:
    writes, namespace, key = broker.client.transaction(), broker.names.kv, delivery["record"]
    text = base64.b64encode(_sealing.seal(delivery["secret"], zlib.compress(writes._hooks.encode(envelope)))).decode()
    parts = [text[start : start + _PART_BYTES] for start in range(0, len(text), _PART_BYTES)]
    eta = _envelope.eta(envelope)
    due = eta.timestamp() if eta else 0
    ttl = _timers.seconds_until(due) + _TTL_MARGIN
    record = {"lease": delivery["lease"], "due": due, "retries": envelope["headers"]["retries"]}
    record |= {"queue": delivery["message"]["queue"], "runs": previous.value["runs"] + 1 if previous else 1}
    record |= {"parts": len(parts), "text": parts[0]}
    writes.put(namespace, key, record, ttl=ttl, expect=previous.version if previous else 0)
    for number, part in enumerate(parts[1:], 1):
        writes.put(namespace, f"{key}/{number}", part, ttl=ttl)
    for unused in further_keys(previous)[len(parts) - 1 :] if previous else ():
        writes.delete(namespace, unused)
    entry = {"due": due, "message": delivery["message"]}
    _timers.index(broker, writes, _timers.index_key(delivery["id"], "ordered"), entry)
    return writes

"""Sends a published message to its place in the broker."""

import time
from datetime import UTC, datetime
from typing import Any

from .._errors import Full, Invalid, NotFound
from .._message import new_id
from .._runtime import log
from . import _apps, _envelope, _names, _retries, _sealing, _timers
from ._bindings import default_binding
from ._broker import Broker
from ._envelope import Envelope
from ._outbox import push_ephemeral
from ._placement import place

UNROUTABLE = "unroutable"
_PUBLICATION = "queen_publication"


def publish(broker: Broker, message: Envelope, exchange: str, routing_key: str) -> None:
    envelope = _envelope.pack(message, exchange, routing_key)
    if _names.is_reply_exchange(exchange):
        broker.reply_outbox.add(broker.names.replies, envelope, routing_key)
    elif _names.is_control_exchange(exchange):
        _send_command(broker, envelope)
    elif exchange and _apps.is_event_exchange(exchange):
        broker.event_outbox.add(broker.names.events(routing_key), envelope)
    else:
        # Celery repeats a failed publish with the same dictionary, which therefore keeps the ID
        # until it succeeds. The task's own ID would make retries and replacements duplicates.
        part = "headers" if "task" in message["headers"] else "properties"
        unique = message[part].setdefault(_PUBLICATION, new_id())
        envelope[part].pop(_PUBLICATION, None)
        if not exchange and _is_reply(broker, envelope, routing_key):
            broker.client.push(broker.names.results, envelope, partition=routing_key, transaction_id=unique)
        else:
            _send_task(broker, envelope, unique)
        message[part].pop(_PUBLICATION, None)


def _is_reply(broker: Broker, envelope: Envelope, queue: str) -> bool:
    if "task" in envelope["headers"] or not _names.is_uuid(queue):
        return False
    return _apps.is_storing_result() or not broker.bindings.has(default_binding(queue))


def _send_command(broker: Broker, envelope: Envelope) -> None:
    command = _envelope.decode_own(envelope)
    if command.get("method") in ("revoke", "terminate"):
        ids = command["arguments"].get("task_id") or []
        _timers.revoke(broker, list(ids) if isinstance(ids, list | tuple | set) else [ids])
    push_ephemeral(broker.control, broker.names.control, [envelope])


def _send_task(broker: Broker, envelope: Envelope, unique: str) -> None:
    placement = place(envelope)
    if envelope["properties"].get("priority") and "priority" not in broker.warnings:
        broker.warnings.add("priority")
        log.warning("Queen ignores the priority of a task: give its queen_key a priority, or use another queue")
    if placement.replaces:
        own = placement.replaces["message"]["queue"]
        if _apps.is_replacing() and _queues(broker, envelope) != {own}:
            raise Invalid(f"the replacement of an ordered task keeps its place, so it needs queue={own!r}")
        _retries.store(broker, placement.replaces, envelope)
        return
    if placement.order is not None:
        envelope["properties"][_envelope.SECRET] = _sealing.new_secret()
    task_id, due = envelope["headers"].get("id"), _envelope.eta(envelope)
    options = placement.push_options(broker.settings.partitions)
    options["transaction_id"] = f"{task_id}:{unique}" if task_id else unique
    for queue in _queues(broker, envelope):
        if queue is None:
            push_ephemeral(broker.control, broker.names.control, [envelope])
        elif task_id and due and due.timestamp() > time.time():
            _timers.schedule(broker, queue, envelope, due, options)
        else:
            _push(broker, queue, envelope, options)


def _queues(broker: Broker, envelope: Envelope) -> set[str | None]:
    address = envelope["properties"]["delivery_info"]
    exchange, routing_key = address["exchange"], address["routing_key"]
    queues = broker.bindings.lookup(exchange, routing_key) if exchange else {routing_key}
    if not queues:
        text = f"no queue is bound to the exchange {exchange!r} with the routing key {routing_key!r}"
        raise NotFound(text, code=UNROUTABLE)
    return queues


def _push(broker: Broker, queue: str, envelope: Envelope, options: dict[str, Any]) -> None:
    try:
        broker.client.push(queue, envelope, **options)
    except Full:
        if not (envelope["headers"].get("id") and _apps.is_continuing()):
            raise
        # A timer waits for room. The sender must not, because its own ack may be what makes room.
        # The `eta` makes the worker read the task's revocation.
        now = datetime.now(UTC)
        delayed = envelope | {"headers": envelope["headers"] | {"eta": now.isoformat()}}
        _timers.schedule(broker, queue, delayed, now, options)

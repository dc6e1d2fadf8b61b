"""Chooses a task's customer and order, from the call, the task and the task that sends it."""

import re
from dataclasses import dataclass
from typing import Any
from uuid import UUID

from .._errors import Invalid
from . import _apps
from ._envelope import DELIVERY, KEY, ORDER, UNORDERED, Envelope, decode_own

# The partitions that have no order in a queue with `unorderedSpread`.
_SPREAD = re.compile(r"(.*/)?spread-[0-9]+", re.DOTALL)


@dataclass(frozen=True, slots=True)
class Placement:
    key: str | None = None
    order: str | None = None
    # For the retry or replacement of an ordered task: the delivery whose place it keeps.
    replaces: dict[str, Any] | None = None

    def push_options(self, partitions: int | None) -> dict[str, Any]:
        if self.order is None:
            return {"spread": True, "key": self.key, "partitions": partitions}
        return {"partition": self.order if self.key is None else f"{self.key}/{self.order}"}


def place(envelope: Envelope) -> Placement:
    """Also writes the result to the envelope's properties, where the worker reads it."""
    placement, properties = _choose(envelope), envelope["properties"]
    for option, value in ((KEY, placement.key), (ORDER, placement.order)):
        if value is None:
            properties.pop(option, None)
        else:
            properties[option] = value
    return placement


def declares_order(task: Any) -> bool:
    order = getattr(task, ORDER, None)
    return order is not None and order is not False and not task.name.startswith("celery.")


def order_refusal(task: Any) -> Invalid | None:
    if task.acks_late and task.reject_on_worker_lost:
        return None
    return Invalid(f"the task {task.name} cannot be ordered: set acks_late=True and reject_on_worker_lost=True")


def _choose(envelope: Envelope) -> Placement:
    headers, properties = envelope["headers"], envelope["properties"]
    if "task" not in headers:
        if KEY in properties or ORDER in properties:
            raise Invalid(f"{KEY} and {ORDER} need a Celery task with task_protocol 2")
        return Placement()
    # The header is missing from a successor, and from a retry that has headers of its own.
    sender = headers.pop(DELIVERY, None) or getattr(_apps.running_request(), DELIVERY, None) or {}
    if sender and sender["id"] == headers.get("id") and (headers.get("retries") or 0) > sender["retries"]:
        if sender["order"] is not None:
            return Placement(sender["key"], sender["order"], sender)
        properties.setdefault(KEY, sender["key"])
        properties.setdefault(ORDER, None)
    task = _apps.find_task(headers["task"])
    key = _text(KEY, _option(envelope, task, KEY, sender.get("key")))
    if key is not None and "/" in key:
        raise Invalid(f"{KEY} must not contain the separator '/': {key!r}")
    if sender.get("order") is not None and properties.get(ORDER) is not False and _apps.is_replacing():
        return _replacement(envelope, task, key, sender)
    # An ordered `celery.chord_unlock` would wait for the tasks behind it.
    order = None if headers["task"].startswith("celery.") else _option(envelope, task, ORDER, None)
    if order is None or order is False:
        if ORDER in properties or declares_order(task):
            properties[UNORDERED] = True
        return Placement(key)
    if task is not None and (refusal := order_refusal(task)):
        raise refusal
    sequence = _sequence(order)
    if sequence and _SPREAD.fullmatch(sequence):
        raise Invalid(f"{ORDER} {sequence!r} names a partition of unordered tasks: choose another name")
    return Placement(key, sequence)


def _replacement(envelope: Envelope, task: Any, key: str | None, sender: dict[str, Any]) -> Placement:
    if envelope["headers"].get("id") != sender["id"] or envelope["headers"]["task"].startswith("celery."):
        raise Invalid("an ordered task can be replaced only by one task: a chain, group or chord cannot keep its place")
    order = _option(envelope, task, ORDER, None)
    if order is False:
        envelope["properties"][UNORDERED] = True
        return Placement(key)
    if key != sender["key"] or _sequence(order) not in (None, sender["order"]):
        raise Invalid(f"the replacement of an ordered task keeps its place, and cannot have another {KEY} or {ORDER}")
    if task is not None and (refusal := order_refusal(task)):
        raise refusal
    return Placement(key, sender["order"], sender)


def _sequence(order: object) -> str | None:
    return "ordered" if order is True else _text(ORDER, order)


def _option(envelope: Envelope, task: Any, option: str, inherited: object) -> object:
    if option in envelope["properties"]:
        return envelope["properties"][option]
    value: Any = getattr(task, option, inherited)
    if not callable(value):
        return value
    args, kwargs, _ = decode_own(envelope)
    # Celery makes each option a class attribute, which turns a function into a method.
    function = value.__func__ if getattr(value, "__self__", None) is task else value
    return function(*args, **kwargs)


def _text(option: str, value: object) -> str | None:
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, str | int | UUID) or value == "":
        raise Invalid(f"{option} must be a non-empty string, an integer or a UUID, not {value!r}")
    return str(value)

"""Merges a job's repeated writes, because a transaction may name each key and timer only once (rule W6)."""

import json
from fractions import Fraction
from typing import Any

_CONDITIONS = ("expect", "min", "max")


def keys(operations: list[bytes]) -> list[bytes]:
    """Increments add up, and a put or a delete replaces an earlier write. The broker refuses any other pair."""
    if len(operations) < 2:
        return operations
    merged: list[bytes] = []
    latest: dict[tuple[str, str], tuple[int, dict[str, Any]]] = {}
    for text in operations:
        write = json.loads(text)
        if write["op"] not in ("put", "delete", "incr") or any(name in write for name in _CONDITIONS):
            merged.append(text)
            continue
        at, earlier = latest.get(place := (str(write["ns"]), write["key"]), (len(merged), None))
        if earlier and write["op"] == "incr":
            if earlier | {"delta": 0} == write | {"delta": 0} and _is_number(earlier) and _is_number(write):
                write["delta"] = _sum(earlier["delta"], write["delta"])
                text = json.dumps(write).encode()
            else:
                at = len(merged)
        latest[place], merged[at : at + 1] = (at, write), [text]
    return merged


def timers(operations: list[bytes]) -> list[bytes]:
    """The last operation on a timer replaces the earlier ones."""
    if len(operations) < 2:
        return operations
    parsed = (json.loads(text, parse_int=len) for text in operations)
    return list({(it["queue"], it["timerKey"]): text for it, text in zip(parsed, operations, strict=True)}.values())


def _sum(first: float, second: float) -> float:
    """Adds the decimal numbers, as the broker does, so that 0.1 and 0.2 make 0.3."""
    total = Fraction(repr(first)) + Fraction(repr(second))
    return total.numerator if total.denominator == 1 else float(total)


def _is_number(write: dict[str, Any]) -> bool:
    return type(write["delta"]) in (int, float)

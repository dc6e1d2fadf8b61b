"""Reads the keys that can change a delivered task: its stored retry and its revocation."""

import math
import time
from collections.abc import Callable
from typing import Any

from .._encoding import encode, route
from .._job import DeadLetter
from .._state import Entry
from .._transport import Backoff, Progress, Request, Transport
from . import _retries, _timers
from ._delivery import Delivery

# A retry that is due this soon waits in the worker, whose clock may differ from the broker's.
_LOCAL_WAIT_MAX = 1.0


def keys_of(delivery: Delivery) -> list[str]:
    """Empty for a plain task, which starts without a further request."""
    headers = delivery.envelope["headers"]
    if delivery.is_ordered:
        return [_timers.revoked_key(headers.get("id")), _retries.record_key(delivery.job)]
    return [_timers.revoked_key(headers.get("id"))] if headers.get("eta") else []


class Lookup:
    """Its reads are repeated while they are wanted, and then raise `Unavailable`."""

    def __init__(self, transport: Transport, namespace: str, is_wanted: Callable[[], bool]) -> None:
        self._transport = transport
        self._namespace = namespace
        self._is_wanted = is_wanted

    async def read(self, keys: list[str]) -> dict[str, Entry]:
        found: dict[str, Entry] = {}
        remaining = set(keys)
        # A response is limited in bytes.
        while remaining:
            body = encode([{"op": "getMany", "ns": self._namespace, "keys": list(remaining)}])
            request = Request("POST", route("kv"), body, _parse)
            response = await self._transport.send(request, math.inf, Backoff(1), Progress(self._is_wanted))
            entries, missing = response.value
            found |= entries
            remaining -= {*entries, *missing}
        return found

    async def apply(self, delivery: Delivery, found: dict[str, Entry]) -> Exception | None:
        """Returns the outcome of a task that must not start now."""
        delivery.is_revoked = _timers.revoked_key(delivery.envelope["headers"].get("id")) in found
        record = delivery.record = found.get(_retries.record_key(delivery.job))
        if record is None:
            return None
        # A worker that died between the record and its ack has not started the delay.
        if record.value["due"] > time.time() + _LOCAL_WAIT_MAX and not delivery.is_revoked:
            return _retries.wait_for(record)
        keys = _retries.further_keys(record)
        parts = await self.read(keys)
        try:
            further = [parts[key] for key in keys if key in parts]
            delivery.envelope = _retries.envelope_of(record, further, delivery.secret)
        except ValueError as error:
            return DeadLetter(str(error))
        return None


def _parse(body: Any) -> tuple[dict[str, Entry], list[str]]:
    result = body["results"][0]
    return {row["key"]: Entry(row["key"], row["value"], row["version"]) for row in result["rows"]}, result["missing"]

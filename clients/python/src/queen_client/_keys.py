"""Limits, pauses, purges and the backlog of one customer's key (rule K1)."""

from collections.abc import Mapping
from dataclasses import dataclass
from time import monotonic
from typing import Any, Literal, TypedDict, Unpack

from ._encoding import encode, name, present, route, with_query
from ._errors import Forbidden, Invalid, QueenError
from ._message import new_id
from ._runtime import warn
from ._state import _Api
from ._transport import Request
from ._version import VersionCheck

# How long the check of the separator may delay a call that has succeeded.
_CHECK_SECONDS = 5
_COMMON = {
    "rate_per_second": "ratePerSecond",
    "burst": "burst",
    "max_in_flight": "maxInFlight",
    "max_backlog": "maxBacklog",
}
_LIMITS = _COMMON | {"priority": "priority", "weight": "weight"}
_SETTINGS = {"separator": "separator", "share": "share"} | _COMMON


class _Limits(TypedDict, total=False):
    rate_per_second: float | None
    """Delivered messages per second."""
    burst: int | None
    """Messages that may be delivered at once after an idle period."""
    max_in_flight: int | None
    """Leased partitions."""
    max_backlog: int | None
    """Unconsumed messages beyond which pushes are refused."""


class KeySettings(_Limits, total=False):
    """The settings of all keys. An omitted field keeps its value, and None removes it."""

    separator: str | None
    """A partition's key is its name up to the first separator. Spread jobs need "/"."""
    share: Literal["messages", "time"] | None
    """What keys share by weight: the delivered messages (the default), or the workers' time."""


class KeyLimits(_Limits, total=False):
    """The limits of one key. An omitted field keeps its value, and None removes it."""

    priority: int | None
    """A higher one goes first."""
    weight: int | None
    """The key's share among those of its priority."""


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyBacklog:
    """A key's unconsumed messages, and why its most urgent partition waits."""

    backlog: int = 0
    in_flight: int = 0
    partitions: int = 0
    held_partitions: int = 0
    oldest_wait_seconds: int = 0
    paused: bool = False
    needs_attention: bool = False
    reason: str | None = None
    explanation: str | None = None
    rate_per_second: float | None = None
    max_in_flight: int | None = None
    max_backlog: int | None = None
    worker_share: float | None = None
    """Its recent part of the workers' time, from 0 to 1."""
    job_seconds: float | None = None
    """How long one of its messages is usually leased."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Purged:
    """The counts of a purge. `pending` of the `messages` were not consumed yet."""

    partitions: int
    messages: int
    pending: int
    bytes: int
    timers: int = 0
    timers_left: int = 0
    """The timers that will still push to the key."""


class KeyCalls(_Api):
    async def configure_keys(self, queue: str, *, group: str | None = None, **settings: Unpack[KeySettings]) -> None:
        """Changes the separator, the share, or the limits of each key that does not set its own."""
        await self._patch_limits(queue, group, {"perKey": _renamed("settings", settings, _SETTINGS)})
        await self._check_separator(queue)

    async def limit_key(self, queue: str, key: str, *, group: str | None = None, **limits: Unpack[KeyLimits]) -> None:
        """Changes the given limits of a key. The queue's limits need a separator."""
        await self._patch_limits(queue, group, {"keys": {name("key", key): _renamed("limits", limits, _LIMITS)}})
        await self._check_separator(queue)

    async def unlimit_key(self, queue: str, key: str, *, group: str | None = None) -> None:
        """Removes a key's own limits. Those for every key then apply to it."""
        await self._patch_limits(queue, group, {"keys": {name("key", key): None}})

    async def pause_key(self, queue: str, key: str, *, group: str | None = None) -> None:
        """Stops the deliveries of a key, to one group or to all. Pushes and running jobs continue."""
        await self._switch("pause", _scope(queue, key, group))
        await self._check_separator(queue)

    async def resume_key(self, queue: str, key: str, *, group: str | None = None) -> None:
        """Ends the pause that has the same arguments."""
        await self._switch("resume", _scope(queue, key, group))

    async def purge_key(self, queue: str, key: str, *, timers: bool = False) -> Purged:
        """Removes a key's messages, and with `timers` its delayed jobs. Dead letters and recurring timers stay."""
        body = encode(_scope(queue, key, None) | {"idempotencyKey": new_id()} | ({"timers": timers} if timers else {}))
        purged = await self._transport.call(Request("POST", route("purge"), body, _purged))
        await self._check_separator(queue)
        return purged

    async def key_backlog(self, queue: str, key: str, *, group: str | None = None) -> KeyBacklog:
        """Reads a key's backlog in one group, or else in the slowest."""
        path = with_query(route("resources", "keys"), _scope(queue, key, group))
        backlog = await self._transport.call(Request("GET", path, None, _backlog))
        if not backlog.partitions:
            await self._check_separator(queue)
        return backlog

    async def _check_separator(self, queue: str) -> None:
        """Warns if the queue's separator leaves spread jobs outside their keys (rule K2)."""
        transport = self._transport
        deadline = monotonic() + _CHECK_SECONDS

        async def read(path: str) -> dict[str, Any]:
            return (await transport.send(Request("GET", path, None, dict), deadline)).value

        try:
            limits = await read(route("limits", queue))
            if limits.get("perKey", {}).get("separator") in (None, "/"):
                return
            page = await read(with_query(route("resources", "keys"), {"queue": queue, "search": "/spread", "limit": 1}))
        except Forbidden:
            return  # A token for some partitions or groups may not read the limits.
        except QueenError as error:
            warn(transport.runtime, "cannot check the separator of queue %r: %s", queue, error)
            return
        if page.get("keys"):
            effect = "its keys do not cover the jobs that were pushed with key and spread"
            warn(transport.runtime, 'the separator of queue %r is not "/", so %s', queue, effect)

    async def _patch_limits(self, queue: str, group: str | None, patch: Mapping[str, object]) -> None:
        query = {"consumerGroup": None if group is None else name("group", group)}
        path = with_query(route("limits", name("queue", queue)), query)
        await self._transport.call(Request("PATCH", path, encode(patch), dict, headers="prefer: return=minimal\r\n"))

    async def _switch(self, action: str, scope: dict[str, str]) -> None:
        request = Request("POST", route(action), encode(scope), lambda body: body["paused"])
        request.version_check = VersionCheck.STRICT
        await self._transport.call(request)


def _renamed(subject: str, given: Mapping[str, object], names: Mapping[str, str]) -> dict[str, object]:
    if not given or given.keys() - names.keys():
        raise Invalid(f"invalid {subject} {given!r}: give one or more of {', '.join(names)}")
    return {names[field]: value for field, value in given.items()}


def _scope(queue: str, key: str, group: str | None) -> dict[str, str]:
    group = None if group is None else name("group", group)
    return present(queue=name("queue", queue), key=name("key", key), consumerGroup=group)


def _purged(body: Any) -> Purged:
    counts = {field: body[field] for field in ("partitions", "messages", "pending", "bytes")}
    return Purged(**counts, timers=body.get("timers", 0), timers_left=body.get("timersLeft", 0))


def _backlog(body: Any) -> KeyBacklog:
    if not body["keys"]:
        return KeyBacklog()
    row = body["keys"][0]
    return KeyBacklog(
        backlog=row["backlog"],
        in_flight=row["inFlight"],
        partitions=row["partitions"],
        held_partitions=row["heldPartitions"],
        oldest_wait_seconds=row["oldestWaitSeconds"],
        paused=row["paused"],
        needs_attention=row["needsAttention"],
        reason=row["reason"],
        explanation=row["explanation"],
        rate_per_second=row["ratePerSecond"],
        max_in_flight=row["maxInFlight"],
        max_backlog=row["maxBacklog"],
        worker_share=row.get("workerShare"),
        job_seconds=row.get("jobSeconds"),
    )

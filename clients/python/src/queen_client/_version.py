"""Refuses a node that is older than 0.9.0, which would ignore some fields (rule R12)."""

from enum import IntEnum

from ._decoding import decode
from ._errors import Invalid

# The `raft.kinds` of release 0.9.0.
_KINDS_MIN = 15


class VersionCheck(IntEnum):
    """What a request needs to know about its node. Each level includes the previous one."""

    NONE = 0
    # It passes also if /health shows no version, as behind some proxies.
    LENIENT = 1
    # For a request with which an old node would do harm.
    STRICT = 2
    # For the routes and fields of cluster version 15. A node of 0.9.0 can forward them to an older leader.
    ENQUEUE = 3


# The cluster version and the release that a level needs.
_NEEDS = {VersionCheck.ENQUEUE: (15, "0.9.0")}


def too_old(url: str, check: VersionCheck) -> Invalid:
    version, release = _NEEDS[check]
    message = f"{url} is below cluster version {version}: upgrade all nodes to {release} or later"
    return Invalid(message, code="cluster_version")


def passed_check(url: str, health: bytes) -> VersionCheck:
    """The level that a response to /health passes: NONE without a version. Raises `Invalid` if that is too old."""
    try:
        body = decode(health.decode())
        kinds = int(body["raft"]["kinds"])
        version = int(body["raft"].get("clusterVersion") or 0)
    except (LookupError, TypeError, ValueError, OverflowError, RecursionError):
        return VersionCheck.NONE
    if kinds < _KINDS_MIN:
        found = f"release {body.get('version', 'unknown')} (cluster version {kinds})"
        raise Invalid(f"{url} runs {found}: upgrade the broker to 0.9.0 or later", code="cluster_version")
    return max((check for check, (needed, _) in _NEEDS.items() if version >= needed), default=VersionCheck.STRICT)

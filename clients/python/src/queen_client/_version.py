"""Refuses a node that is older than 0.8.0, which would ignore some fields (rule R12)."""

from enum import IntEnum

from ._decoding import decode
from ._errors import Invalid

# The `raft.kinds` of release 0.8.0.
_KINDS_MIN = 14
_JOBS_VERSION = 14


class VersionCheck(IntEnum):
    """What a request needs to know about its node. Each level includes the previous one."""

    NONE = 0
    # It passes also if /health shows no version, as behind some proxies.
    LENIENT = 1
    # For a request with which an old node would do harm.
    STRICT = 2
    # For a field that a cluster below version 14 would ignore.
    JOBS = 3


def needs_jobs(url: str) -> Invalid:
    return Invalid(f"{url} is below cluster version 14: upgrade all nodes to 0.8.0 or later", code="cluster_version")


def passed_check(url: str, health: bytes) -> VersionCheck:
    """The level that a response to /health passes: NONE without a version. Raises `Invalid` if that is too old."""
    try:
        body = decode(health.decode())
        kinds = int(body["raft"]["kinds"])
        has_jobs = int(body["raft"].get("clusterVersion") or 0) >= _JOBS_VERSION
    except (LookupError, TypeError, ValueError, OverflowError, RecursionError):
        return VersionCheck.NONE
    if kinds < _KINDS_MIN:
        found = f"release {body.get('version', 'unknown')} (cluster version {kinds})"
        raise Invalid(f"{url} runs {found}: upgrade the broker to 0.8.0 or later", code="cluster_version")
    return VersionCheck.JOBS if has_jobs else VersionCheck.STRICT

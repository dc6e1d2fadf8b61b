"""Refuses a node that is older than 0.7.0, which would ignore some fields (rule R12)."""

from enum import IntEnum

from ._decoding import decode
from ._errors import Invalid

# The `raft.kinds` of release 0.7.0.
_KINDS_MIN = 13


class VersionCheck(IntEnum):
    """What a request needs to know about its node. Each level includes the previous one."""

    NONE = 0
    # It passes also if /health shows no version, as behind some proxies.
    LENIENT = 1
    # For a request with which an old node would do harm.
    STRICT = 2


def shows_version(url: str, health: bytes) -> bool:
    """Whether a response to /health has a version. Raises `Invalid` if that is too old."""
    try:
        body = decode(health.decode())
        kinds = int(body["raft"]["kinds"])
    except (LookupError, TypeError, ValueError, OverflowError, RecursionError):
        return False
    if kinds < _KINDS_MIN:
        found = f"release {body.get('version', 'unknown')} (cluster version {kinds})"
        raise Invalid(f"{url} runs {found}: upgrade the broker to 0.7.0 or later", code="cluster_version")
    return True

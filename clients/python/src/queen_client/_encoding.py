"""Validates arguments, and encodes bodies, paths and messages."""

import json
import math
from collections.abc import Mapping
from typing import Any
from urllib.parse import quote, urlencode

from . import _tracing
from ._errors import Invalid

Query = Mapping[str, str | int | bool | None]

DEFAULT_PARTITION = "Default"

_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def encode(value: object) -> bytes:
    try:
        return _ENCODER.encode(value).encode()
    except (TypeError, ValueError, RecursionError) as error:
        raise Invalid(f"cannot encode the value as JSON: {error}") from error


def array(items: list[bytes]) -> bytes:
    return b"[" + b",".join(items) + b"]"


def present(**fields: object) -> dict[str, Any]:
    """The fields that are not None."""
    return {field: value for field, value in fields.items() if value is not None}


def name(what: str, value: str) -> str:
    """The broker reads an empty name as an absent one, which would select a default."""
    if not isinstance(value, str) or not value:
        raise Invalid(f"{what} must be a non-empty string, not {value!r}")
    return value


def count(what: str, value: int, maximum: int = 2**31 - 1) -> int:
    if not isinstance(value, int) or not 1 <= value <= maximum:
        raise Invalid(f"{what} must be an integer from 1 to {maximum}, not {value!r}")
    return value


def seconds(what: str, value: float, *, allow_zero: bool = False) -> float:
    if not isinstance(value, int | float) or not math.isfinite(value) or value < 0 or not (value or allow_zero):
        raise Invalid(f"{what} must be a {'non-negative' if allow_zero else 'positive'} number of seconds: {value!r}")
    return value


def milliseconds(what: str, value: float) -> int:
    return math.ceil(seconds(what, value, allow_zero=True) * 1000)


def route(*segments: str) -> str:
    # Dots are escaped because httpx would remove the segments "." and "..".
    return "/api/v1/" + "/".join(quote(segment, safe="").replace(".", "%2E") for segment in segments)


def with_query(path: str, query: Query | None) -> str:
    pairs = {key: str(it).lower() if isinstance(it, bool) else it for key, it in present(**(query or {})).items()}
    return f"{path}{'&' if '?' in path else '?'}{urlencode(pairs, quote_via=quote)}" if pairs else path


def message(queue: str, data: object, partition: str, headers: Mapping[str, str] | None) -> dict[str, object]:
    """The fields that a push and a timer share."""
    fields = {"queue": name("queue", queue), "partition": name("partition", partition), "payload": data}
    if all_headers := _tracing.inject(headers or {}):
        fields["headers"] = all_headers
    return fields

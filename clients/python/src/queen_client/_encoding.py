"""Validates arguments, and encodes bodies, paths and messages."""

import dataclasses
import functools
import json
import math
from collections.abc import Callable, Mapping
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Any
from urllib.parse import quote, urlencode
from uuid import UUID

from ._errors import Invalid

Query = Mapping[str, str | int | bool | None]
Encoder = Callable[[Any], object]

DEFAULT_PARTITION = "Default"


@functools.lru_cache(1024)
def _field_names(cls: type) -> list[str] | None:
    is_record = dataclasses.is_dataclass(cls) and not issubclass(cls, UUID | Decimal | date | time | Enum)
    return [field.name for field in dataclasses.fields(cls)] if is_record else None


def json_form(value: Any) -> object:
    """What is written for a value that JSON has no type for. The fields of a dataclass are not converted yet."""
    if (fields := _field_names(value.__class__)) is not None:
        return {field: getattr(value, field) for field in fields}
    if isinstance(value, UUID | Decimal):
        return str(value)
    if isinstance(value, date | time):
        return value.isoformat()
    if isinstance(value, Enum):
        return value.value
    if hasattr(type(value), "model_dump"):
        # Its warnings quote the values of fields.
        return value.model_dump(mode="json", by_alias=True, round_trip=True, warnings=False)
    raise TypeError(f"the type {type(value).__name__} needs the client's `encoder` option")


def encoding(encoder: Encoder | None) -> Callable[[object], bytes]:
    """A function that encodes values. It asks `encoder` first about those that JSON has no type for."""

    def convert(value: object) -> object:
        converted = NotImplemented if encoder is None else encoder(value)
        return json_form(value) if converted is NotImplemented else converted

    to_text = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=convert).encode

    def encode(value: object) -> bytes:
        try:
            return to_text(value).encode()
        except (TypeError, ValueError, RecursionError) as error:
            raise Invalid(f"cannot encode the value as JSON: {error}") from error

    return encode


encode = encoding(None)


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


def due(delay: float | None, at: datetime | None) -> dict[str, object]:
    """The fields that say when a timer fires."""
    if at is not None and not (isinstance(at, datetime) and at.utcoffset() is not None):
        raise Invalid(f"at must be a datetime with a time zone, not {at!r}")
    return present(delayMs=None if delay is None else milliseconds("delay", delay), deliverAt=at and at.isoformat())


def route(*segments: str) -> str:
    # Dots are escaped because a proxy may remove the segments "." and "..".
    return "/api/v1/" + "/".join(quote(segment, safe="").replace(".", "%2E") for segment in segments)


def with_query(path: str, query: Query | None) -> str:
    pairs = {key: str(it).lower() if isinstance(it, bool) else it for key, it in present(**(query or {})).items()}
    return f"{path}{'&' if '?' in path else '?'}{urlencode(pairs, quote_via=quote)}" if pairs else path

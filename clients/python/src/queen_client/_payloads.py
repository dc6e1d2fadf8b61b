"""Checks a value against a type hint, and builds that type from the value's JSON form."""

import dataclasses
import functools
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import date, time
from decimal import Decimal
from enum import Enum
from types import NoneType, UnionType
from typing import Any, Literal, NotRequired, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from ._encoding import encode

_PLAIN = (str, int, float, bool, NoneType)


def read(hint: Any, value: Any, path: str) -> Any:
    """`value` is JSON or already has the type. A mismatch is a ValueError that names its `path`, but not the value."""
    origin, arguments, fields = _parts(hint)
    if origin in _PLAIN:
        if isinstance(value, (int, float) if origin is float else origin) and (type(value) is bool) == (origin is bool):
            return value
    elif fields is not None:
        if isinstance(value, dict) or (not issubclass(origin, dict) and isinstance(value, origin)):
            return _record(origin, fields, value, path)
    elif origin in (Any, object) or (origin is Literal and value in arguments):
        return value
    elif hasattr(origin, "model_validate_json"):
        # Pydantic would not check an instance again, and its strict models take a date as text only from JSON.
        return origin.model_validate_json(encode(value))
    elif origin in (Union, UnionType):
        for alternative in arguments:
            with suppress(ValueError):
                return read(alternative, value, path)
    elif origin in (list, Sequence) and isinstance(value, list | tuple):
        return [read(arguments[0], item, f"{path}[{at}]") for at, item in enumerate(value)]
    elif origin in (dict, Mapping) and isinstance(value, dict):
        return {read(arguments[0], key, path): read(arguments[1], it, f"{path}[{key!r}]") for key, it in value.items()}
    elif isinstance(origin, type) and issubclass(origin, UUID | Decimal | date | time | Enum):
        with suppress(ValueError, TypeError, AttributeError, ArithmeticError):
            return value if type(value) is origin else getattr(hint, "fromisoformat", hint)(value)
    elif origin not in (Literal, list, Sequence, dict, Mapping):
        raise TypeError(f"cannot build {path}, of the type {hint!r}, from JSON: use a Pydantic model or a validator")
    raise ValueError(f"{path} is not a valid {hint.__name__ if isinstance(hint, type) else hint}")


def _record(cls: Any, fields: dict[str, tuple[Any, bool]], value: Any, path: str) -> Any:
    """Unknown fields are allowed, because a newer producer may have added them."""
    is_json, found = isinstance(value, dict), {}
    for name, (hint, is_required) in fields.items():
        if (item := value.get(name, ...) if is_json else getattr(value, name)) is not ...:
            found[name] = item if type(item) is hint and hint in _PLAIN else read(hint, item, f"{path}.{name}")
        elif is_required:
            raise ValueError(f"{path}.{name} is missing")
    return (value | found if issubclass(cls, dict) else cls(**found)) if is_json else value


@functools.cache
def _parts(hint: Any) -> tuple[Any, tuple[Any, ...], dict[str, tuple[Any, bool]] | None]:
    """For a dataclass or a TypedDict, the last part has each field's type, and whether the field is required."""
    hint, fields = getattr(hint, "__supertype__", hint), None
    if isinstance(hint, type) and dataclasses.is_dataclass(hint):
        hints, own = get_type_hints(hint), [it for it in dataclasses.fields(hint) if it.init]
        fields = {it.name: (hints[it.name], it.default is it.default_factory is dataclasses.MISSING) for it in own}
    elif hasattr(hint, "__required_keys__"):
        # `__required_keys__` overlooks the marks in annotations that are strings.
        marked = get_type_hints(hint, include_extras=True)
        required = {name for name in hint.__required_keys__ if get_origin(marked[name]) is not NotRequired}
        fields = {name: (it, name in required) for name, it in get_type_hints(hint).items()}
    return get_origin(hint) or hint, get_args(hint) or (Any, Any), fields

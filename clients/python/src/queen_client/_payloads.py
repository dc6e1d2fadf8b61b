"""Checks a value against a type hint, and builds that type from the value's JSON form."""

import functools
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal, get_args, get_origin
from uuid import UUID

from ._decoding import Number
from ._encoding import encode
from ._errors import Invalid
from ._hints import PLAIN, UNIONS, alternatives, field_hints, has_decimal, is_model, parts
from ._redaction import Mismatch, Unsupported, describe

_model_has_decimal = functools.lru_cache(1024)(has_decimal)


def read(hint: Any, value: Any, path: str) -> Any:
    """`value` is JSON or already has the type. A `Mismatch` names its `path`, but not the value."""
    origin, arguments, fields = parts(hint)
    if origin in PLAIN:
        if isinstance(value, (int, float) if origin is float else origin) and (type(value) is bool) == (origin is bool):
            return float(value) if type(value) is Number else value
    elif fields is not None:
        if isinstance(value, dict) or (not issubclass(origin, dict) and isinstance(value, origin)):
            return _record(origin, fields, value, path)
    elif origin in (Any, object) or (origin is Literal and value in arguments):
        return value
    elif is_model(origin):
        return _model(origin, value, path)
    elif origin is Annotated:
        return _model(arguments[0], value, path).root
    elif origin in UNIONS:
        for alternative in arguments:
            with suppress(ValueError):
                return read(alternative, value, path)
    elif origin in (list, Sequence) and isinstance(value, list | tuple):
        return [read(arguments[0], item, f"{path}[{at}]") for at, item in enumerate(value)]
    elif origin in (dict, Mapping) and isinstance(value, dict):
        return {read(arguments[0], key, path): read(arguments[1], it, f"{path}[{key!r}]") for key, it in value.items()}
    elif isinstance(origin, type) and issubclass(origin, UUID | Decimal | date | time | Enum):
        # Database drivers return subclasses of these types. A `datetime` is a `date` too, but has another JSON form.
        if isinstance(value, origin) and isinstance(value, datetime) == issubclass(origin, datetime):
            return value
        if isinstance(value, float) and issubclass(origin, Decimal):
            value = value.text if isinstance(value, Number) else float.__repr__(value)
        build: Any = getattr(origin, "fromisoformat", origin)
        with suppress(ValueError, TypeError, AttributeError, ArithmeticError):
            return build(value)
    elif origin not in (Literal, list, Sequence, dict, Mapping):
        raise Unsupported(f"cannot build {path}, of the type {hint!r}, from JSON: use a Pydantic model or a validator")
    raise Mismatch(f"{path} is not a valid {hint.__name__ if isinstance(hint, type) else hint}")


def _record(cls: Any, fields: dict[str, tuple[Any, bool]], value: Any, path: str) -> Any:
    """Unknown fields are allowed, because a newer producer may have added them."""
    is_json, found = isinstance(value, dict), {}
    for name, (hint, is_required) in fields.items():
        if (item := value.get(name, ...) if is_json else getattr(value, name)) is not ...:
            found[name] = item if type(item) is hint and hint in PLAIN else read(hint, item, f"{path}.{name}")
        elif is_required:
            raise Mismatch(f"{path}.{name} is missing")
    return (value | found if issubclass(cls, dict) else cls(**found)) if is_json else value


def _model(cls: Any, value: Any, path: str) -> Any:
    try:
        exact = _with_digits([cls], value) if _model_has_decimal(cls) and _has_number(value) else value
        # Pydantic would not check an instance again, and its strict models take a date as text only from JSON.
        return cls.model_validate_json(encode(exact))
    except Invalid as error:
        raise Mismatch(f"{describe(error, value, path)}, in {path}") from None
    except ValueError as error:
        raise Mismatch(describe(error, value, path)) from None


def _has_number(value: Any) -> bool:
    if type(value) is dict or type(value) is list:
        return any(map(_has_number, value.values() if type(value) is dict else value))
    return type(value) is Number


def _with_digits(hints: list[Any], value: Any) -> Any:
    """Pydantic reads a JSON number as a float, so one for a `Decimal` is passed as its text."""
    if type(value) not in (Number, list, dict):
        return value
    options = [it for hint in hints for it in alternatives(hint)]
    roots = [field_hints(it)["root"] for it in options if getattr(it, "__pydantic_root_model__", False)]
    options += [it for root in roots for it in alternatives(root)]
    if isinstance(value, Number):
        return value.text if Decimal in options and float not in options and str not in options else value
    items = [it for option in options if get_origin(option) is not Literal for it in get_args(option)]
    if isinstance(value, list):
        return [_with_digits(items, it) for it in value]
    items = [it for option in options for it in get_args(option)[1:]]
    records = [_hints_by_key(it) for it in options if isinstance(it, type)]
    return {key: _with_digits(items + [of[key] for of in records if key in of], it) for key, it in value.items()}


@functools.lru_cache(1024)
def _hints_by_key(cls: Any) -> dict[str, Any]:
    """`field_hints`, also by the aliases of a model's fields."""
    hints = dict(field_hints(cls))
    for field in getattr(cls, "model_fields", {}).values():
        aliases = getattr(field.validation_alias, "choices", [field.validation_alias])
        hints |= {alias: field.annotation for alias in aliases if isinstance(alias, str)}
    return hints

"""Compares a value with the one that was built from its JSON, and allows only the documented conversions."""

import dataclasses
import functools
import math
from collections import deque
from collections.abc import Iterator, Mapping
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum, EnumType
from typing import Any, Literal, get_args, get_origin
from uuid import UUID

from ._encoding import Encoder, json_form
from ._hints import PLAIN, alternatives, field_hints, is_model
from ._redaction import Mismatch
from ._unchanged import only_stores_fields

# What Pydantic writes for a secret.
_ASTERISKS = b"**********"
_SEQUENCES = (list, tuple, deque)
_SCALARS = frozenset((*PLAIN, UUID, Decimal, date, datetime))
_JSON = (*PLAIN, list, tuple, dict)


class Changed(Mismatch):
    """The reader of a value would get another one."""


class Comparison:
    """Each `hints` has the types that are declared for a place: several, if a union leads to it.

    With `as_json`, a value that has none of these types stands for its JSON form, such as a UUID in a `str`.
    """

    def __init__(self, encoder: Encoder | None, *, as_json: bool = False) -> None:
        self._encoder, self._as_json = encoder, as_json

    def check(self, hints: list[Any], sent: Any, got: Any, path: str) -> None:
        if _is_same_scalar(sent, got):
            return
        # The application has chosen that conversion.
        if self._encoder and not isinstance(sent, _JSON) and self._encoder(sent) is not NotImplemented:
            return
        if (fields := _fields(sent)) is not None:
            self._check_record(hints, sent, fields, got, path)
        elif _is_secret(sent):
            if not (_is_secret(got) and _are_equal(sent.get_secret_value(), got.get_secret_value())):
                raise _secret(path)
        elif isinstance(sent, Mapping):
            self._check_mapping(_options(hints), sent, got, path)
        elif isinstance(sent, _SEQUENCES) and isinstance(got, _SEQUENCES):
            if len(sent) != len(got):
                raise _changed(sent, got, path)
            items = _item_hints(_options(hints), 0)
            for at, (one, other) in enumerate(zip(sent, got, strict=True)):
                self.check(items, one, other, f"{path}[{at}]")
        elif not (_are_equal(sent, got) or _is_conversion(_options(hints), sent, got)):
            is_converted = type(sent) is not type(got) and got is not ... and not isinstance(sent, _JSON)
            if not (is_converted and self._stands_for_json(_options(hints), sent)):
                raise _changed(sent, got, path)

    def _stands_for_json(self, options: list[Any], sent: Any) -> bool:
        return self._as_json and not _allows(options, sent)

    def _is_same_key(self, options: list[Any], sent: Any, got: Any) -> bool:
        if sent == got or _is_conversion(options, sent, got):
            return True
        return isinstance(got, str) and not isinstance(sent, str) and self._stands_for_json(options, sent)

    def _check_record(self, hints: list[Any], sent: Any, fields: dict[str, Any], got: Any, path: str) -> None:
        if type(sent) is type(got) or _generic_origin(type(sent)) is _generic_origin(type(got)):
            declared, arrived = field_hints(got.__class__), _stored(got)
            for name, item in fields.items():
                if not _is_same_scalar(item, other := arrived[name] if name in arrived else getattr(got, name, ...)):
                    self.check([declared.get(name, Any)], item, other, f"{path}.{name}")
            return
        options = _options(hints)
        if Any in options and isinstance(got, dict):
            # Without a type, it arrives as a JSON object.
            for name in fields.keys() & got.keys() if dataclasses.is_dataclass(sent) else ():
                self.check([Any], fields[name], got[name], f"{path}.{name}")
        elif Any not in options and not is_model(type(got)) and self._stands_for_json(options, sent):
            form = json_form(sent)
            # A dataclass may stand in for another record, unless it drops some of its fields.
            if dataclasses.is_dataclass(got) and isinstance(form, dict) and not all(hasattr(got, it) for it in form):
                raise _changed(sent, got, path)
            self.check(hints, form, got, path)
        # Anything else is the input of a model that converts it.
        elif Any not in options and (not is_model(type(got)) or _allows(options, sent)):
            raise _changed(sent, got, path)

    def _check_mapping(self, options: list[Any], sent: Mapping[Any, Any], got: Any, path: str) -> None:
        if not isinstance(got, Mapping):
            if _allows(options, sent) or _fields(got) is None:
                raise _changed(sent, got, path)
            # It is the input of a record, whose own code may convert it.
            if not is_model(cls := got.__class__) and only_stores_fields(cls):
                for name, hint in field_hints(cls).items():
                    if name in sent:
                        self.check([hint], sent[name], getattr(got, name), f"{path}.{name}")
            return
        records = [field_hints(it) for it in options if hasattr(it, "__required_keys__")]
        items = _item_hints(options, 1)
        if sent.keys() != got.keys():
            keys = _options([it for option in options for it in get_args(option)[:1]] or [Any])
            pairs = zip(sent, got, strict=False)
            if len(sent) != len(got) or not all(self._is_same_key(keys, a, b) for a, b in pairs):
                raise Changed(f"{path} would arrive with other keys: the keys of JSON are strings")
            got = dict(zip(sent, got.values(), strict=True))
        for key, item in sent.items():
            if not _is_same_scalar(item, got[key]):
                place = f"{path}.{key}" if records else f"{path}[{key!r}]"
                self.check(items + [it.get(key, Any) for it in records], item, got[key], place)


def refuse_masked(value: object, json: bytes, path: str) -> None:
    """Refuses a value whose JSON has asterisks in place of a secret."""
    if _ASTERISKS in json:
        refuse_secrets(value, path)


def refuse_secrets(value: Any, path: str) -> None:
    """Also finds those in a place without a declared type."""
    if _is_secret(value):
        raise _secret(path)
    for place, item in children(value, path):
        refuse_secrets(item, place)


def children(value: Any, path: str) -> Iterator[tuple[str, Any]]:
    """The path and the value of each field or item."""
    if (fields := _fields(value)) is not None:
        yield from ((f"{path}.{name}", item) for name, item in fields.items())
    elif isinstance(value, Mapping):
        yield from ((f"{path}[{key!r}]", item) for key, item in value.items())
    elif isinstance(value, (*_SEQUENCES, set, frozenset)):
        yield from ((f"{path}[{at}]", item) for at, item in enumerate(value))


def counterparts(hints: list[Any], sent: Any, got: Any, path: str) -> Iterator[tuple[list[Any], Any, Any, str]]:
    """The fields or items that both values have, each with its declared types and its path."""
    options = _options(hints)
    if isinstance(sent, _SEQUENCES) and isinstance(got, _SEQUENCES) and len(sent) == len(got):
        items = _item_hints(options, 0)
        yield from ((items, one, other, f"{path}[{at}]") for at, (one, other) in enumerate(zip(sent, got, strict=True)))
        return
    ours, theirs = (it if isinstance(it, Mapping) else _fields(it) or {} for it in (sent, got))
    if isinstance(got, Mapping):
        items, records = _item_hints(options, 1), [it for it in options if hasattr(it, "__required_keys__")]
    else:
        items, records = [], [type(got)] if options else []
    for key, item in ours.items():
        if key in theirs:
            declared = items + [field_hints(it).get(key, Any) for it in records]
            yield declared, item, theirs[key], f"{path}[{key!r}]" if ours is sent else f"{path}.{key}"


def is_other_member(hints: list[Any], sent: object, got: object) -> bool:
    """Whether the classes of the two values are different members of a declared union."""
    members = [_generic_origin(get_origin(it) or it) for it in _options(hints)]
    ours, theirs = _generic_origin(type(sent)), _generic_origin(type(got))
    return ours is not theirs and ours in members and theirs in members


def _fields(value: Any) -> dict[str, Any] | None:
    """Of a dataclass or a model, without those that it leaves out on purpose."""
    if (declared := _declared_fields(value.__class__)) is None:
        return None
    fields, stored = {}, _stored(value)
    for name, is_excluded in declared:
        item = stored[name] if name in stored else getattr(value, name, ...)
        if item is not ... and not (is_excluded and is_excluded(item)):
            fields[name] = item
    return fields | extra if (extra := getattr(value, "__pydantic_extra__", None)) else fields


def _stored(value: Any) -> dict[str, Any]:
    """The values that a model holds. Reading them as attributes would warn of each deprecated field."""
    if (extra := getattr(value, "__pydantic_extra__", ...)) is ...:
        return {}
    fields: dict[str, Any] = value.__dict__
    return fields | extra if extra else fields


@functools.lru_cache(1024)
def _declared_fields(cls: Any) -> list[tuple[str, Any]] | None:
    """Each name, with the function that excludes some of its values, if any."""
    if is_model(cls):
        fields = getattr(cls, "model_fields", {}).items()
        return [(name, getattr(it, "exclude_if", None)) for name, it in fields if not it.exclude]
    if dataclasses.is_dataclass(cls) and not isinstance(cls, EnumType):
        return [(it.name, None) for it in dataclasses.fields(cls) if it.init or it.compare]
    return None


def _generic_origin(cls: Any) -> Any:
    """`Page[int]` is the same model as `Page`."""
    return getattr(cls, "__pydantic_generic_metadata__", {}).get("origin") or cls


def _options(hints: list[Any]) -> list[Any]:
    return [it for hint in hints for it in alternatives(hint)]


def _item_hints(options: list[Any], start: int) -> list[Any]:
    """The types of a container's items. Those of a mapping are its second argument."""
    bare = (Any, dict, Mapping) if start else (Any, *_SEQUENCES)
    hints = [it for option in options if get_origin(option) is not Literal for it in get_args(option)[start:]]
    is_bare = any(not get_args(it) and (get_origin(it) or it) in bare for it in options)
    if not start:
        # The fields of a named tuple.
        hints += [it for option in options if hasattr(option, "_fields") for it in option.__annotations__.values()]
    return [*hints, Any] if is_bare else hints


def _allows(options: list[Any], value: object) -> bool:
    """Whether one of the types takes the value as it is."""
    for option in options:
        cls = dict if hasattr(option, "__required_keys__") else _generic_origin(get_origin(option) or option)
        if cls is Literal and value in get_args(option):
            return True
        if cls in type(value).__mro__ or (cls is Mapping and isinstance(value, dict)):
            return True
    return False


def _is_conversion(options: list[Any], sent: Any, got: Any) -> bool:
    if isinstance(sent, _JSON) and not isinstance(sent, Enum):
        # The JSON form of the declared type was given, such as the text of a UUID.
        return type(got) not in _JSON and not _allows(options, sent)
    # Without a type, a value arrives in its JSON form. So does an enum with Pydantic's `use_enum_values`.
    is_enum_value = isinstance(sent, Enum) and sent.value == got and not _allows(options, got)
    return is_enum_value or (Any in options and isinstance(got, _JSON))


def _is_same_scalar(sent: Any, got: Any) -> bool:
    return type(sent) is type(got) and type(sent) in _SCALARS and bool(sent == got)


def _are_equal(sent: Any, got: Any) -> bool:
    if isinstance(sent, bool) != isinstance(got, bool):
        return False
    # Neither NaN nor a time in a repeated hour equals its copy.
    if isinstance(got, Decimal | date | time) and isinstance(sent, type(got)) and json_form(sent) == json_form(got):
        return True
    if type(sent) is type(got):
        if isinstance(sent, float) and math.isnan(sent):
            return math.isnan(got)
        if sent.__class__.__eq__ is object.__eq__ and not isinstance(sent, Enum):
            # Such a class has only identity, and is in a model that converts it.
            ours, theirs = getattr(sent, "__dict__", {}), getattr(got, "__dict__", {})
            return all(item == theirs.get(name) for name, item in ours.items() if type(item) in PLAIN)
    is_equal = sent == got
    # An array compares each of its items.
    return bool(is_equal.all() if hasattr(is_equal, "all") else is_equal)


def _is_secret(value: object) -> bool:
    return hasattr(type(value), "get_secret_value")


def _secret(path: str) -> Changed:
    return Changed(f"{path} is a secret, which JSON would replace with asterisks: send a reference to it")


def _changed(sent: Any, got: Any, path: str) -> Changed:
    if type(sent) is type(got) or got is ...:
        return Changed(f"{path} would arrive with another value: its alias, serializer or validator changes it")
    advice = "declare its own type, and in a union put that first or give each type a Literal field"
    return Changed(f"{path} would arrive as {type(got).__name__}, not as {type(sent).__name__}: {advice}")

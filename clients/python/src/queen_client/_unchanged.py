"""Recognizes the values that JSON cannot change, so that the usual enqueue need not decode its payload."""

import dataclasses
import functools
from collections.abc import Callable, Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from enum import EnumType
from types import MemberDescriptorType, NoneType
from typing import Any, Literal
from uuid import UUID

from ._hints import PLAIN, UNIONS, aliased, parts
from ._payloads import read

Test = Callable[[Any], bool]


def is_unchanged(hint: Any, value: object) -> bool:
    """If true, the value has the type, and is read back from its JSON as it is. False proves nothing."""
    try:
        return _test(id(hint), hint)(value)
    except (RecursionError, AttributeError, NameError, TypeError):
        # The full check reports a cycle, a field that is not set, or a hint that cannot be used.
        return False


@functools.lru_cache(4096)
def _test(_identity: int, hint: Any) -> Test:
    if (inner := aliased(hint)) is not None:
        # Made on first use, because an alias can contain itself.
        test = functools.cache(lambda: _test(id(inner), inner))
        return lambda value: test()(value)
    origin, arguments, fields = parts(hint)
    if origin is float:
        return lambda value: type(value) in (float, int)
    if origin in (*PLAIN, UUID, Decimal, date, datetime):
        return lambda value: type(value) is origin
    if origin in (Any, object):
        return _is_json
    if origin is Literal:
        return lambda value: type(value) in PLAIN and value in arguments
    if fields is not None:
        return _record_test(origin, fields)
    if isinstance(origin, EnumType):
        return lambda value: type(value) is origin and type(value.value) in PLAIN and origin(value.value) is value
    tests = [_test(id(it), it) for it in arguments] if origin in (*UNIONS, list, Sequence, dict, Mapping) else []
    if origin in UNIONS and len(arguments) == 2 and arguments[1] is NoneType:
        # The first type can be one that cannot be built, or one that takes None for a value of its own.
        keeps_none = read(hint, None, "") is None
        return lambda value: keeps_none if value is None else tests[0](value)
    if origin in (list, Sequence):
        return lambda value: type(value) is list and all(map(tests[0], value))
    if origin in (dict, Mapping) and arguments[0] in (str, Any):
        return lambda value: type(value) is dict and _has_text_keys(value) and all(map(tests[1], value.values()))
    return lambda _: False


def _record_test(cls: Any, fields: dict[str, tuple[Any, bool]]) -> Test:
    @functools.cache
    def tests() -> dict[str, Test]:
        """Made on first use, because a record can contain its own type."""
        return {name: _test(id(hint), hint) for name, (hint, _) in fields.items()}

    def test_dataclass(value: Any) -> bool:
        if type(value) is not cls:
            return False
        for name, test in tests().items():
            if not test(getattr(value, name)):
                return False
        return True

    def test_dict(value: Any) -> bool:
        if type(value) is not dict or not required <= value.keys() <= fields.keys():
            return False
        known = tests()
        return all(known[name](item) for name, item in value.items())

    required = {name for name, (_, is_required) in fields.items() if is_required}
    if issubclass(cls, dict):
        return test_dict
    return test_dataclass if only_stores_fields(cls) else lambda _: False


@functools.lru_cache(1024)
def only_stores_fields(cls: Any) -> bool:
    """Whether no code of the application runs when the dataclass is built."""
    code = getattr(cls.__init__, "__code__", None)
    names = [it.name for it in dataclasses.fields(cls)]
    if code is None or code.co_filename != "<string>":
        # `dataclass` has not generated it.
        return False
    has_hooks = hasattr(cls, "__post_init__") or cls.__new__ is not object.__new__
    has_setter = cls.__setattr__ is not object.__setattr__ and not cls.__dataclass_params__.frozen
    attributes = [vars(base).get(name) for base in cls.__mro__ for name in names]
    has_descriptor = any(hasattr(it, "__set__") and not isinstance(it, MemberDescriptorType) for it in attributes)
    takes_all = set(code.co_varnames[1 : code.co_argcount + code.co_kwonlyargcount]) == set(names)
    return takes_all and not (has_hooks or has_setter or has_descriptor)


def _has_text_keys(value: dict[Any, Any]) -> bool:
    return all(type(key) is str for key in value)


def _is_json(value: Any) -> bool:
    if type(value) is dict:
        return _has_text_keys(value) and all(map(_is_json, value.values()))
    return all(map(_is_json, value)) if type(value) is list else type(value) in PLAIN

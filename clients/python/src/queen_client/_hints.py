"""Takes type hints apart."""

import dataclasses
import functools
import sys
from decimal import Decimal
from types import NoneType, UnionType
from typing import (
    Annotated,
    Any,
    Literal,
    NamedTuple,
    NotRequired,
    TypeVar,
    Union,
    cast,
    get_args,
    get_origin,
    get_type_hints,
)

PLAIN = (str, int, float, bool, NoneType)
UNIONS = (Union, UnionType)


class Parts(NamedTuple):
    """A type without aliases. If Pydantic must build it, the origin is `Annotated`, and the argument a root model."""

    origin: Any
    arguments: tuple[Any, ...]
    # Of a dataclass or a TypedDict: each field's type, and whether the field is required.
    fields: dict[str, tuple[Any, bool]] | None


def parts(hint: Any) -> Parts:
    # `A | B` equals `B | A`, but their order decides which one is built.
    return _parts(id(hint), hint)


@functools.lru_cache(4096)
def _parts(_identity: int, hint: Any) -> Parts:
    if (inner := getattr(hint, "__supertype__", None) or aliased(hint)) is not None:
        return parts(inner)
    if get_origin(hint) is Annotated:
        inner, *marks = get_args(hint)
        if not any(type(it).__module__.startswith("pydantic.") for it in marks):
            return parts(inner)
        # Only Pydantic can obey a discriminator or a constraint. The application has imported it to make the mark.
        return Parts(Annotated, (sys.modules["pydantic"].RootModel[hint],), None)
    fields = None
    if isinstance(hint, type) and dataclasses.is_dataclass(hint):
        hints, own = get_type_hints(hint), [it for it in dataclasses.fields(hint) if it.init]
        fields = {it.name: (hints[it.name], it.default is it.default_factory is dataclasses.MISSING) for it in own}
    elif hasattr(hint, "__required_keys__"):
        # `__required_keys__` overlooks the marks in annotations that are strings.
        marked = get_type_hints(hint, include_extras=True)
        required = {name for name in hint.__required_keys__ if get_origin(marked[name]) is not NotRequired}
        fields = {name: (it, name in required) for name, it in get_type_hints(hint).items()}
    return Parts(get_origin(hint) or hint, get_args(hint) or (Any, Any), fields)


def aliased(hint: Any) -> Any:
    """The type that the alias of a `type` statement stands for, with its arguments filled in. None for other hints."""
    alias = get_origin(hint) or hint
    if isinstance(alias, type) or not hasattr(alias, "__value__"):
        return None
    value = NoneType if alias.__value__ is None else alias.__value__
    if not alias.__type_params__:
        return value
    return _filled(value, dict(zip(alias.__type_params__, get_args(hint), strict=False)))


def _filled(hint: Any, given: dict[Any, Any]) -> Any:
    """Replaces the type variables in a hint. Subscripting the hint would overlook those of a generic model."""
    if isinstance(hint, TypeVar):
        return given.get(hint, Any)
    if isinstance(hint, type) and (unfilled := getattr(hint, "__pydantic_generic_metadata__", {}).get("parameters")):
        generic, arguments = cast(Any, hint), unfilled
    else:
        generic, arguments = Union if get_origin(hint) in UNIONS else get_origin(hint), get_args(hint)
    return generic[tuple(_filled(it, given) for it in arguments)] if arguments else hint


def is_model(hint: Any) -> bool:
    """Whether it is a Pydantic model. The library never imports Pydantic."""
    return hasattr(hint, "model_validate_json")


def alternatives(hint: Any) -> list[Any]:
    """The types that a hint allows, without unions, aliases and annotations. `Any` stands for every type."""
    origin = get_origin(hint)
    if origin in UNIONS:
        return [it for argument in get_args(hint) for it in alternatives(argument)]
    if origin is Annotated:
        return alternatives(get_args(hint)[0])
    if isinstance(hint, type):
        return [Any if hint is object else hint]
    if inner := getattr(hint, "__supertype__", None) or aliased(hint):
        return alternatives(inner)
    is_unresolved = isinstance(hint, str | TypeVar) or hasattr(hint, "__forward_arg__")
    return [Any if is_unresolved else hint]


@functools.lru_cache(1024)
def field_hints(cls: Any) -> dict[str, Any]:
    """The declared fields of a dataclass, a TypedDict or a Pydantic model. Other types have none."""
    if is_model(cls):
        return {name: it.annotation for name, it in getattr(cls, "model_fields", {}).items()}
    try:
        return {name: it for name, (it, _) in (parts(cls).fields or {}).items()}
    except NameError:
        # Pydantic also resolves names that are local to a function.
        return dict.fromkeys(cls.__annotations__, Any)


def has_decimal(hint: Any) -> bool:
    """Whether a value of the type can contain a `Decimal`."""
    stack, seen = [hint], []
    while stack:
        for it in alternatives(stack.pop()):
            if it not in seen and get_origin(it) is not Literal:
                seen.append(it)
                stack += field_hints(it).values() if isinstance(it, type) else get_args(it)
    return any(isinstance(it, type) and issubclass(it, Decimal) for it in seen)

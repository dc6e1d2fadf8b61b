"""Encodes a payload or a result, and refuses it unless its reader will get the same value.

Each error is raised outside its `except` block, because the exception that it replaces can quote the value.
"""

import dataclasses
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from . import _payloads
from ._comparison import Changed, Comparison, children, counterparts, is_other_member, refuse_masked, refuse_secrets
from ._decoding import decode
from ._errors import Invalid
from ._hints import PLAIN, is_model
from ._message import Hooks, Json
from ._redaction import Mismatch, describe, redact
from ._unchanged import is_unchanged

_DEPTH_MAX = 32


class Checked(NamedTuple):
    json: bytes
    # With its declared type, also if it was given in its JSON form.
    value: Any


@dataclasses.dataclass(frozen=True, slots=True)
class Declared:
    """The type of a payload or a result. `path` is its name in errors, which begin with `subject`.

    With `as_json`, only the value's JSON must have the type.
    """

    hint: Any
    path: str
    subject: str
    validator: Callable[[Any], Any] | None = None
    as_json: bool = False

    def read(self, data: object) -> Any:
        """Builds the value from its JSON form. Raises `Invalid`."""
        try:
            return self._build(data)
        except Exception as error:
            reason = describe(error, data, self.path)
        raise Invalid(f"{self.subject}: {reason}")

    def encode(self, hooks: Hooks, value: object) -> Checked:
        """Raises `Invalid` unless `read` will return the value, or a documented conversion of it."""
        try:
            return self._round_trip(hooks, value)
        except Exception as error:
            reason = describe(error, value, self.path)
        raise Invalid(f"{self.subject}: {reason}")

    def _build(self, data: object) -> Any:
        return self.validator(data) if self.validator else _payloads.read(self.hint, data, self.path)

    def _round_trip(self, hooks: Hooks, value: Any) -> Checked:
        if self.validator:
            json = _encode(hooks, value, self.path)
            got = self.validator(decode(json.decode()))
            if not is_unchanged(Any, value):
                _refuse_own_change(hooks, _declared_by(self.validator, self.hint), value, got, self.path)
            return Checked(json, got)
        if self.hint in (Any, object) or (hooks.encoder is None and is_unchanged(self.hint, value)):
            return Checked(_encode(hooks, value, self.path), value)
        if is_model(self.hint) and type(value) is self.hint:
            json = _encode(hooks, value, self.path)
            typed = got = self.hint.model_validate_json(json)
        else:
            # The value in memory is checked first, because JSON hides mistakes such as a UUID in a `str`.
            typed = value if self.as_json else self._build_unless_secret(value)
            json = _encode(hooks, value, self.path)
            try:
                got = self._build(decode(json.decode()))
            except Mismatch as error:
                raise Changed(f"{error} once it is JSON, whose keys are strings and whose values are plain") from None
        if not (self.as_json and isinstance(value, Json)):
            Comparison(hooks.encoder, as_json=self.as_json).check([self.hint], value, got, self.path)
        return Checked(json, typed)

    def _build_unless_secret(self, value: object) -> Any:
        try:
            return self._build(value)
        except Mismatch:
            # A model may have refused only the asterisks.
            with suppress(RecursionError):
                refuse_secrets(value, self.path)
            raise


def check_repair(hooks: Hooks, payload: object) -> None:
    """A repair names no kind, so a model or a dataclass is compared with what its own class builds from its JSON."""
    try:
        json = _encode(hooks, payload, "payload")
        if _is_record(payload) and (got := _rebuilt(type(payload), json)) is not None:
            Comparison(hooks.encoder, as_json=True).check([type(payload)], payload, got, "payload")
        return
    except Mismatch as error:
        reason = str(error)
    raise Invalid(f"invalid payload for the repair: {reason}")


def _declared_by(validator: object, hint: Any) -> list[Any]:
    """The type that a method of a model or of a `TypeAdapter` builds. Any other validator may choose its own."""
    owner = getattr(validator, "__self__", None)
    if is_model(owner):
        return [owner]
    return [getattr(owner, "_type", hint)] if hasattr(owner, "validate_python") else []


def _refuse_own_change(hooks: Hooks, hints: list[Any], sent: Any, got: Any, path: str) -> None:
    """A validator may convert its input. But where it only calls the class of a record, it has that class's faults."""
    if _is_record(sent) and _is_record(got):
        if type(sent) is not type(got) and not is_other_member(hints, sent, got):
            return
        comparison = Comparison(hooks.encoder, as_json=True)
        if (change := _change(comparison, sent, got, path)) is None:
            return
        rebuilt = _rebuilt(type(got), hooks.encode_unchecked(sent))
        if rebuilt is not None and _change(comparison, rebuilt, got, path) is None:
            raise change
    for declared, one, other, place in counterparts(hints, sent, got, path):
        if type(one) not in PLAIN:
            _refuse_own_change(hooks, declared, one, other, place)


def _change(comparison: Comparison, sent: object, got: object, path: str) -> Changed | None:
    try:
        comparison.check([type(sent)], sent, got, path)
    except Changed as change:
        return change
    return None


def _is_record(value: object) -> bool:
    return (is_model(type(value)) or dataclasses.is_dataclass(type(value))) and not isinstance(value, Json)


def _rebuilt(cls: Any, json: bytes) -> Any:
    """What a model or a dataclass builds from the JSON. None if it cannot."""
    with suppress(Exception):
        return _payloads.read(cls, decode(json.decode()), "")
    return None


def _encode(hooks: Hooks, value: object, path: str) -> bytes:
    try:
        json = value._encoded() if isinstance(value, Json) else hooks.encode_unchecked(value)
    except Invalid as error:
        raise Mismatch(f"{redact(str(error), value)}, in {_unencodable(hooks, value, path)}") from None
    refuse_masked(value, json, path)
    return json


def _unencodable(hooks: Hooks, value: object, path: str) -> str:
    """The path of the innermost part that cannot be encoded."""
    for _ in range(_DEPTH_MAX):
        for place, item in children(value, path):
            try:
                hooks.encode_unchecked(item)
            except Invalid:
                value, path = item, place
                break
        else:
            break
    return path

"""Encodes a payload or a result, and refuses it unless its reader will get the same value.

Each error is raised outside its `except` block, because the exception that it replaces can quote the value.
"""

import dataclasses
from collections.abc import Callable
from contextlib import suppress
from typing import Any, NamedTuple

from . import _payloads
from ._comparison import Changed, Comparison, children, refuse_masked, refuse_secrets
from ._decoding import decode
from ._errors import Invalid
from ._hints import is_model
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
    """The type of a payload or a result. `path` is its name in errors, which begin with `subject`."""

    hint: Any
    path: str
    subject: str
    validator: Callable[[Any], Any] | None = None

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
            _refuse_own_change(hooks, value, got := self.validator(decode(json.decode())), json, self.path)
            return Checked(json, got)
        if self.hint in (Any, object) or (hooks.encoder is None and is_unchanged(self.hint, value)):
            return Checked(_encode(hooks, value, self.path), value)
        if is_model(self.hint) and type(value) is self.hint:
            json = _encode(hooks, value, self.path)
            typed = got = self.hint.model_validate_json(json)
        else:
            # The value in memory is checked first, because JSON hides mistakes such as a UUID in a `str`.
            typed = self._build_unless_secret(value)
            json = _encode(hooks, value, self.path)
            try:
                got = self._build(decode(json.decode()))
            except Mismatch as error:
                raise Changed(f"{error} once it is JSON, whose keys are strings and whose values are plain") from None
        Comparison(hooks.encoder).check([self.hint], value, got, self.path)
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
        if (got := _rebuilt(payload, json)) is not None:
            Comparison(hooks.encoder).check([type(payload)], payload, got, "payload")
        return
    except Mismatch as error:
        reason = str(error)
    raise Invalid(f"invalid payload for the repair: {reason}")


def _refuse_own_change(hooks: Hooks, value: object, got: object, json: bytes, path: str) -> None:
    """A validator may convert its input. But one that only calls the value's model has that model's faults."""
    if is_model(type(value)) and type(got) is type(value) and got == _rebuilt(value, json):
        Comparison(hooks.encoder).check([type(value)], value, got, path)


def _rebuilt(value: object, json: bytes) -> Any:
    """What the class of a model or a dataclass builds from the JSON. None if it cannot."""
    if (is_model(type(value)) or dataclasses.is_dataclass(value)) and not isinstance(value, Json):
        with suppress(Exception):
            return _payloads.read(type(value), decode(json.decode()), "")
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

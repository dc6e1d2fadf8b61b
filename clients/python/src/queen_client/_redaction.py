"""Describes an error about a payload without the payload's values, because such texts reach logs and dead letters."""

import dataclasses
import re
from collections.abc import Iterator, Mapping
from typing import Any

_MARK = "[value]"
# A shorter value is removed only where it is a word of its own.
_SUBSTRING_MIN = 4
# With these in its context, a text of Pydantic has a part of the input or of another exception.
_QUOTING_CONTEXT = {"error", "tag", "reason", "encoding_error", "tz_actual", "attribute"}
_OWN_TEXT = ("value_error", "assertion_error")


class Mismatch(ValueError):
    """A value lacks its declared type. The text has the field's path, and no value."""


class Unsupported(TypeError):
    """The library cannot build a declared type. The text has the field's path, and no value."""


def describe(error: Exception, value: object, path: str) -> str:
    """`error` was raised while `value`, which is at `path`, was checked."""
    if isinstance(error, Mismatch | Unsupported):
        return str(error)
    if hasattr(error, "error_count") and hasattr(error, "errors"):
        return "; ".join(_describe_line(line, value, path) for line in error.errors())
    return redact(str(error), value)


def redact(text: str, value: object) -> str:
    """Removes the strings and numbers of `value` from a text of the application."""
    text = re.sub(r"input_value=.*, input_type=", "input_type=", text)
    forms = {form for it in _scalars(value, set()) for form in (it, it.strip(), repr(it)[1:-1], ascii(it)[1:-1])}
    # Some errors quote only the start of a long value.
    for _, quoted in re.findall(r"""(['"])([^'"]{16,})""", text):
        if any(form.startswith(quoted.rstrip(".")) for form in forms):
            forms.add(quoted)
    folded = text.casefold()
    found = sorted((it for it in forms if it and it.casefold() in folded), key=len, reverse=True)
    patterns = [re.escape(it) if len(it) >= _SUBSTRING_MIN else rf"(?<!\w){re.escape(it)}(?!\w)" for it in found]
    return re.sub("|".join(patterns), _MARK, text, flags=re.IGNORECASE) if patterns else text


def _describe_line(line: Mapping[str, Any], value: object, path: str) -> str:
    """One entry of a Pydantic `ValidationError`."""
    place = line["loc"]
    if place[-1:] == ("[key]",):
        # The step before it is the invalid key itself.
        place = place[:-2]
    path += "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in place)
    # Only Pydantic's own types of error have a URL.
    if line["type"] in _OWN_TEXT or "url" not in line:
        return f"{path}: {redact(line['msg'], [value, line.get('input')])}"
    if _QUOTING_CONTEXT.isdisjoint(line.get("ctx", ())):
        return f"{path}: {line['msg']}"
    return f"{path} is not valid ({line['type']})"


def _scalars(value: Any, seen: set[int]) -> Iterator[str]:
    stack = [value]
    while stack:
        if (value := stack.pop()) is None or isinstance(value, bool) or id(value) in seen:
            continue
        seen.add(id(value))
        if isinstance(value, Mapping):
            stack += value.values()
        elif isinstance(value, list | tuple | set | frozenset):
            stack += value
        elif hasattr(type(value), "get_secret_value"):
            stack.append(value.get_secret_value())
        elif hasattr(type(value), "model_dump"):
            stack += getattr(value, "__dict__", {}).values()
        elif dataclasses.is_dataclass(value):
            stack += (getattr(value, it.name, None) for it in dataclasses.fields(value))
        elif isinstance(value, bytes):
            yield value.decode(errors="replace")
        # Python refuses to print a longer integer.
        elif not isinstance(value, int) or value.bit_length() < 2000:
            yield str(value)

"""Parses responses so that a payload that Python cannot parse spoils nothing else."""

import itertools
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

_TOKEN = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|[\[\]{},]')
# The fields that have the application's values in most responses.
VALUE_FIELDS = ('"data"', '"payload"', '"value"')


@dataclass(frozen=True, slots=True)
class Unreadable:
    """Stands for a JSON value that Python cannot parse, such as an integer of more than 4,300 digits."""

    json: str
    reason: str


class Number(float):
    """A JSON number whose float would be written in another way. A `Decimal` is built from its `text`."""

    text: str


def _number(text: str) -> float:
    if repr(value := float(text)) == text:
        return value
    number = Number(value)
    number.text = text
    return number


_with_digits = json.JSONDecoder(parse_float=_number).decode


def decode(text: str, *, keeps_digits: bool = False, fields: tuple[str, ...] = VALUE_FIELDS) -> Any:
    """`keeps_digits` gives a `Number` where a float would lose some, and is slower. `fields` can be `Unreadable`."""
    loads = _with_digits if keeps_digits else json.loads
    try:
        return loads(text)
    except json.JSONDecodeError:
        raise
    except (ValueError, RecursionError):
        pass
    values: list[Any] = []
    pieces, position = [], 0
    for start, end in _spans(text, fields):
        pieces += [text[position:start], f'{{"":{len(values)}}}']
        position = end
        try:
            values.append(loads(text[start:end]))
        except (ValueError, RecursionError) as error:
            values.append(Unreadable(text[start:end], str(error)))
    return json.loads("".join(pieces) + text[position:], object_hook=lambda it: values[it[""]] if "" in it else it)


def depth(text: str) -> int:
    """How deep the arrays and objects of a JSON text are nested."""
    steps = ((it[0] in ("[", "{")) - (it[0] in ("]", "}")) for it in _TOKEN.finditer(text))
    return max(itertools.accumulate(steps, initial=0))


def _spans(text: str, fields: tuple[str, ...]) -> Iterator[tuple[int, int]]:
    """The positions of the outermost values of these fields."""
    start, depth = None, 0
    for match in _TOKEN.finditer(text):
        token = match[0]
        if start is None:
            if token in fields and text.startswith(":", match.end()):
                start = match.end() + 1
        elif token in ("[", "{"):
            depth += 1
        elif depth and token in ("]", "}"):
            depth -= 1
        elif not depth and token in (",", "}"):
            yield start, match.start()
            start = None

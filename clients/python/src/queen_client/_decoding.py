"""Parses responses so that a payload that Python cannot parse spoils nothing else."""

import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

_TOKEN = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|[\[\]{},]')
_FIELDS = ('"data"', '"payload"', '"value"')


@dataclass(frozen=True, slots=True)
class Unreadable:
    """Stands for a JSON value that Python cannot parse, such as an integer of more than 4,300 digits."""

    json: str
    reason: str


def decode(text: str) -> Any:
    try:
        return json.loads(text)
    except json.JSONDecodeError:
        raise
    except (ValueError, RecursionError):
        pass
    values: list[Any] = []
    pieces, position = [], 0
    for start, end in _spans(text, _FIELDS):
        pieces += [text[position:start], f'{{"":{len(values)}}}']
        position = end
        try:
            values.append(json.loads(text[start:end]))
        except (ValueError, RecursionError) as error:
            values.append(Unreadable(text[start:end], str(error)))
    return json.loads("".join(pieces) + text[position:], object_hook=lambda it: values[it[""]] if "" in it else it)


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

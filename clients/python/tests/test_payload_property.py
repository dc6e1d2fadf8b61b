"""Generates payload types and values. Each value arrives equal or as the docs convert it, or the enqueue refuses it.

`PAYLOAD_SEEDS=100000` runs more seeds.
"""

import dataclasses
import os
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import Enum, IntEnum
from random import Random
from typing import Annotated, Any, Literal, NamedTuple
from uuid import UUID

from pydantic import AfterValidator, BaseModel, Field, SecretStr, create_model
from typing_extensions import TypedDict

from queen_client import Invalid, JobKind
from queen_client.testing import make_job, writes_of

SEEDS = int(os.environ.get("PAYLOAD_SEEDS", 1500))
CODE = "hunter2"
ID, DAY = UUID(int=7), date(2030, 1, 2)


class Color(Enum):
    RED = "red"


class Level(IntEnum):
    LOW = 1


class Case(NamedTuple):
    hint: Any
    value: Any
    # What the handler must get, unless the enqueue is refused.
    expected: Any
    may_be_refused: bool = False


SCALARS = [
    (str, ["", CODE, "é\n", "1.5", "red", str(ID), DAY.isoformat()]),
    (int, [0, 1, -(2**70)]),
    (float, [0.1, 19.99, 1e300, 5]),
    (bool, [True, False]),
    (type(None), [None]),
    (UUID, [ID]),
    (Decimal, [Decimal("19.90"), Decimal("1.00000000000000000001")]),
    (date, [DAY]),
    (datetime, [datetime(2030, 1, 2), datetime(2030, 1, 2, 3, 4, 5, 6, UTC)]),
    (time, [time(1, 2)]),
    (Color, [Color.RED]),
    (Level, [Level.LOW]),
    (Literal["red", 2], ["red", 2]),
]
SPECIAL = [
    Case(Any, {"a": (1, ID)}, {"a": [1, str(ID)]}),
    Case(Any, DAY, DAY.isoformat()),
    Case(Any, {1: CODE}, {1: CODE}, True),
    Case(float, float("inf"), float("inf"), True),
    Case(SecretStr, SecretStr(CODE), SecretStr(CODE), True),
    Case(Any, [SecretStr(CODE)], [SecretStr(CODE)], True),
    Case(set[int], {1}, {1}, True),
]


def generate(random, depth):
    shape = random.choice([scalar] if depth == 0 else [scalar, sequence, mapping, union, union, record, record])
    return shape(random, depth - 1)


def scalar(random, _):
    if random.random() < 0.1:
        return random.choice(SPECIAL)
    hint, values = random.choice(SCALARS)
    return Case(hint, value := random.choice(values), value)


def sequence(random, depth):
    it, length = generate(random, depth), random.randrange(1, 3)
    return Case(list[it.hint], random.choice([list, tuple])([it.value] * length), [it.expected] * length, it[3])


def mapping(random, depth):
    it, key = generate(random, depth), random.choice(["a", "a", "a", 1, True, ID])
    return Case(dict[type(key), it.hint], {key: it.value}, {key: it.expected}, it.may_be_refused or key != "a")


def union(random, depth):
    it, other = generate(random, depth), generate(random, depth)
    if "Any" in repr(it.hint) + repr(other.hint) or has_any(it.hint) or has_any(other.hint):
        return it
    # A `Literal` has no `|` with every type, and `typing` would cache the order of the first use.
    hints = [list[each.hint] if each.hint == SCALARS[-1][0] else each.hint for each in (it, other)]
    if hints[0] is not it.hint:
        it = Case(hints[0], [it.value], [it.expected])
    random.shuffle(hints)
    return it._replace(hint=hints[0] | hints[1], may_be_refused=True)


def has_any(hint):
    """A union with `Any` leaves open which conversion applies."""
    inner = [*getattr(hint, "__args__", ()), *getattr(hint, "__annotations__", {}).values()]
    return hint is Any or any(map(has_any, inner))


def record(random, depth):
    # Few names, so that the records of a union overlap.
    fields = {name: generate(random, depth) for name in random.sample("abc", random.randrange(1, 4))}
    hints, values, expected, risks = (dict(zip(fields, part)) for part in zip(*fields.values()))  # noqa: B905
    style, is_risky = random.choice(["dataclass", "typed dict", "model"]), any(risks.values())
    if style == "typed dict":
        return Case(TypedDict("Row", hints), values, expected, is_risky)
    fault = random.choice([None] * 4 + ["alias", "doubling"])
    if style == "dataclass":
        hooks = {"__post_init__": lambda it: setattr(it, "n", it.n * 2)} if fault else {}
        cls = dataclasses.make_dataclass("Record", [*hints.items(), ("n", int)], namespace=hooks)
        return Case(cls, cls(**values, n=1), cls(**expected, n=1), is_risky or bool(fault))
    number = {
        None: (int, Field(alias="N")),
        "alias": (int, Field(0, serialization_alias="N")),
        "doubling": (Annotated[int, AfterValidator(lambda it: it * 2)], ...),
    }
    cls = create_model("Model", **{name: (hint, ...) for name, hint in hints.items()}, n=number[fault])
    # Pydantic warns of a tuple in a list, and then does not serialize its items by their type.
    is_risky = is_risky or bool(fault) or values != expected
    return Case(cls, cls.model_construct(**values, n=1), cls.model_construct(**expected, n=1), is_risky)


def is_same(expected, got):
    if dataclasses.is_dataclass(expected) or isinstance(expected, BaseModel):
        return type(expected) is type(got) and is_same(vars(expected), vars(got))
    if isinstance(expected, dict):
        is_alike = isinstance(got, dict) and expected.keys() == got.keys()
        return is_alike and all(is_same(it, got[key]) for key, it in expected.items())
    if isinstance(expected, list):
        return isinstance(got, list) and len(expected) == len(got) and all(map(is_same, expected, got))
    return expected == got and isinstance(expected, bool) == isinstance(got, bool)


def test_a_value_arrives_or_is_refused():
    refused = 0
    for seed in range(SEEDS):
        case, job = generate(Random(seed), 1 + seed % 3), make_job(0)
        if case.hint is Any:
            continue
        kind = JobKind("k", case.hint, queue="q")
        try:
            job.enqueue(kind, case.value)
        except Invalid as error:
            assert case.may_be_refused, (seed, case, error)
            assert "payload" in str(error).partition(": ")[2] and CODE not in str(error), (seed, error)
            refused += 1
        else:
            got = kind._read(writes_of(job).jobs[0].payload)
            assert is_same(case.expected, got), (seed, case, got)
    assert 0.1 < refused / SEEDS < 0.6

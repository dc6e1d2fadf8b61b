"""Syntax that Python 3.11 lacks. The slow tier installs a newer Python, and names this file to pytest."""

from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Literal
from uuid import UUID

import pytest
from conftest import working
from pydantic import BaseModel, Field
from test_round_trip import Charge, Paid, Refund, delivered, refusal

from queen_client import JobKind
from queen_client._unchanged import is_unchanged

pytestmark = pytest.mark.anyio


class Cat(BaseModel):
    type: Literal["cat"] = "cat"


class Dog(BaseModel):
    type: Literal["dog"] = "dog"


class Page[T](BaseModel):
    items: list[T]


type Id = UUID
type Nothing = None
type Same[T] = T
type ByKey[V, K] = dict[K, V]
type Pages[T] = list[Page[T]] | None
type Nested = list[Nested]
type Tree[T] = T | list[Tree[T]]
type Pet = Annotated[Cat | Dog, Field(discriminator="type")]
type Prices = dict[str, Decimal]


@dataclass
class Owner:
    id: Id
    pets: list[Pet]


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Id, UUID(int=1)),
        (Nothing, None),
        (Same[Id], UUID(int=1)),
        (ByKey[Charge, str], {"a": Charge(1)}),
        (Pages[Paid], [Page[Paid](items=[Paid(cents=1)])]),
        (Nested, [[], [[]]]),
        (Tree[Charge], [Charge(1), [[Charge(2)]]]),
        (Pet, Dog()),
        (Owner, Owner(UUID(int=1), [Dog(), Cat()])),
    ],
)
def test_an_alias_stands_for_its_type(hint, value):
    assert delivered(hint, value) == value


def test_an_alias_keeps_the_checks_of_its_type():
    assert "payload.id is not a valid Id" in refusal(delivered, Owner, Owner(1, []))
    assert "payload[0] would arrive as Charge" in refusal(delivered, Tree[Charge | Refund], [Refund(1, "late")])


def test_a_recursive_alias_needs_no_decoding():
    assert is_unchanged(Nested, [[], [[]]])


async def test_a_payload_and_a_result_have_aliases(client, queue):
    kind = JobKind("price", Pet, queue=queue, group="g", result=Prices, result_ttl=60)

    async def price(pet, job):
        return {pet.type: Decimal("1.10")}

    job = await client.enqueue(kind, Dog())
    async with working(client.worker_for([kind.handle(price)])):
        assert await job.result() == {"dog": Decimal("1.10")}

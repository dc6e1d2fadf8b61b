"""A handler gets the value that was enqueued, or the enqueue refuses it and names the field."""

import json
import traceback
import warnings
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from enum import StrEnum
from typing import Annotated, Any, Generic, Literal, NewType, TypedDict, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import pytest
from conftest import consume, dead_letters, working
from pydantic import (
    AfterValidator,
    BaseModel,
    Discriminator,
    Field,
    RootModel,
    SecretBytes,
    SecretStr,
    Tag,
    TypeAdapter,
    create_model,
    field_serializer,
)
from typing_extensions import TypeAliasType

from queen_client import DeadLetter, Invalid, JobFailed, JobKind, Json
from queen_client._decoding import decode
from queen_client.testing import RecordingClient, make_job

pytestmark = pytest.mark.anyio

CODE = "hunter2"
T = TypeVar("T")


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int
    reason: str


@dataclass
class Fee(Charge):
    percent: int


@dataclass
class Scaled:
    cents: int

    def __post_init__(self):
        self.cents *= 100


@dataclass
class Counted:
    n: int
    seen: int = field(init=False, default=0)
    cache: int = field(init=False, default=0, compare=False)


class Names(TypedDict):
    by_id: dict[int, str]


class Speed(StrEnum):
    FAST = "fast"


class Login(BaseModel):
    password: SecretStr


class Revealed(Login):
    @field_serializer("password")
    def reveal(self, value):
        return value.get_secret_value()


class Deploy(BaseModel):
    dry_run: bool = Field(False, serialization_alias="dryRun")


class Price(BaseModel):
    cents: Annotated[int, AfterValidator(lambda it: it * 100)]


class Paid(BaseModel):
    cents: int


class Repaid(BaseModel):
    cents: int


@dataclass
class Box:
    it: Paid | Repaid
    tags: tuple[str, ...] = ()


@dataclass
class Loose:
    id: str
    codes: dict


class Page(BaseModel, Generic[T]):
    items: list[T]


def model(hint, default=..., **config):
    return create_model("Model", __cls_kwargs__=config, it=(hint, default))


def own(hint, value, **config):
    cls = model(hint, **config)
    return cls, cls(it=value)


def counted(**changes):
    vars(value := Counted(1)).update(changes)
    return value


def delivered(hint, value, validator=None, **options):
    kind, client = JobKind("k", hint, queue="q", validator=validator), RecordingClient(**options)
    client.enqueue(kind, value)
    return kind._read(client.enqueued[0].payload)


def refusal(call, *arguments):
    """The text of the error, which has no other behind it."""
    with pytest.raises(Invalid) as raised:
        call(*arguments)
    assert raised.value.__cause__ is raised.value.__context__ is None
    assert CODE not in "".join(traceback.format_exception(raised.value))
    return str(raised.value)


@pytest.mark.parametrize(
    ("hint", "value", "text"),
    [
        (Charge | Refund, Refund(500, CODE), "payload would arrive as Charge, not as Refund"),
        (list[Charge | Refund], [Charge(1), Refund(1, CODE)], "payload[1] would arrive as Charge"),
        (Charge, Fee(1, 2), "payload would arrive as Charge, not as Fee"),
        (Charge | dict[str, int], {"cents": 1}, "payload would arrive as Charge, not as dict"),
        (str | UUID, UUID(int=1), "payload would arrive as str"),
        (UUID | str, str(UUID(int=1)), "payload would arrive as UUID"),
        (datetime | date, date(2030, 1, 2), "payload would arrive as datetime"),
        (*own(Charge | Refund | Deploy, Deploy(dry_run=True)), "payload.it.dry_run"),
        (Login, Login(password=CODE), "payload.password is a secret"),
        (list[Login], [Login(password=CODE)], "payload[0].password is a secret"),
        (object, {"a": Login(password=CODE)}, "payload['a'].password is a secret"),
        (*own(SecretBytes, CODE.encode()), "payload.it is a secret"),
        (*own(Any, [SecretStr(CODE)]), "payload.it[0] is a secret"),
        (*own(Annotated[SecretStr, Field(max_length=8)], CODE), "payload.it is a secret"),
        (dict[str, Any], {"a": SecretStr(CODE)}, "in payload['a']"),
        (Deploy, Deploy(dry_run=True), "payload.dry_run would arrive with another value"),
        (Price, Price(cents=5), "payload.cents would arrive with another value"),
        (Scaled, Scaled(5), "payload.cents would arrive with another value"),
        (Counted, counted(seen=2), "payload.seen"),
        (dict[int, str], {1: CODE}, "payload is not a valid int once it is JSON"),
        (Names, {"by_id": {1: CODE}}, "payload.by_id is not a valid int"),
        (dict[str, Any], {"a": {1: CODE}}, "payload['a'] would arrive with other keys"),
        (dict[str, float], {"a": float("nan")}, "in payload['a']"),
        (list[str], [CODE + "\ud800"], "in payload[0]"),
    ],
)
def test_a_payload_that_json_would_change_is_refused(hint, value, text):
    assert text in refusal(delivered, hint, value)
    assert text in refusal(make_job(0).enqueue, JobKind("k", hint, queue="q"), value)


@pytest.mark.parametrize("value", [Login(password=CODE), Deploy(dry_run=True), Price(cents=5)], ids=type)
def test_a_validator_that_only_calls_the_model_has_its_faults(value):
    assert "payload." in refusal(delivered, type(value), value, type(value).model_validate)


@pytest.mark.parametrize(
    ("hint", "value", "text"),
    [
        (list[Price], [Price(cents=5)], "payload[0].cents would arrive with another value"),
        (dict[int, list[Deploy]], {1: [Deploy(dry_run=True)]}, "payload[1][0].dry_run"),
        (list[Scaled], [Scaled(5)], "payload[0].cents"),
        (Scaled, Scaled(5), "payload.cents"),
        (Page[Price], {"items": [Price(cents=5)]}, "payload['items'][0].cents"),
        (Paid | Repaid, Repaid(cents=500), "payload would arrive as Paid, not as Repaid"),
        (list[Paid | Repaid], [Paid(cents=1), Repaid(cents=1)], "payload[1] would arrive as Paid"),
        (Box, Box(Repaid(cents=1)), "payload.it would arrive as Paid"),
    ],
)
def test_a_type_adapter_has_the_faults_of_its_records(hint, value, text):
    assert text in refusal(delivered, hint, value, TypeAdapter(hint).validate_python)


def subclass(cls):
    return type("Subclass", (cls,), {})


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (UUID, subclass(UUID)(int=1)),
        (Decimal, subclass(Decimal)("1.10")),
        (date, subclass(date)(2030, 1, 2)),
        (datetime, subclass(datetime)(2030, 1, 2, tzinfo=UTC)),
        (datetime, subclass(datetime)(2030, 10, 27, 2, 30, tzinfo=ZoneInfo("Europe/Rome"), fold=1)),
    ],
)
def test_a_subclass_of_a_scalar_arrives_as_its_declared_type(hint, value):
    box = make_dataclass("Box", [("it", hint | None)])
    for got in delivered(hint, value), delivered(box, box(value)).it, delivered(*own(hint, value)).it:
        assert type(got) is hint and str(got) == str(value)


def test_a_datetime_is_not_a_date():
    assert "payload is not a valid date" in refusal(delivered, date, datetime(2030, 1, 2))


class Cat(BaseModel):
    type: Literal["cat"] = "cat"


class Dog(BaseModel):
    type: Literal["dog"] = "dog"
    price: Decimal = Decimal(0)


Pet = Annotated[Cat | Dog, Field(discriminator="type")]
Signed = Annotated[
    Annotated[Paid, Tag("paid")] | Annotated[Repaid, Tag("repaid")],
    Discriminator(lambda it: "paid" if dict(it)["cents"] > 0 else "repaid"),
]
Ids = TypeAliasType("Ids", list[UUID])
Many = TypeAliasType("Many", list[T], type_params=(T,))


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Ids, [UUID(int=1)]),
        (Ids | None, [UUID(int=1)]),
        (Many[Charge], [Charge(1)]),
        (Many, [1]),
        (TypeAliasType("Alias", Paid), Paid(cents=1)),
        (TypeAliasType("Alias", Pet), Dog()),
        (NewType("Id", UUID), UUID(int=1)),
        (NewType("Inner", NewType("Outer", Speed)), Speed.FAST),
        (Annotated[Charge, "a note"], Charge(1)),
        (Annotated[int, Field(gt=0)], 1),
        (Pet, Dog(price=Decimal("1.10"))),
        (list[Pet], [Dog(), Cat()]),
        (Signed, Repaid(cents=-1)),
    ],
)
def test_an_alias_or_an_annotation_stands_for_its_type(hint, value):
    got = delivered(hint, value)
    assert (type(got), got) == (type(value), value)


def test_an_alias_or_an_annotation_keeps_the_checks_of_its_type():
    assert "payload[0] is not a valid UUID" in refusal(delivered, Ids, [CODE])
    assert "payload[0] would arrive as Charge" in refusal(delivered, Many[Charge | Refund], [Refund(1, CODE)])
    assert "greater than 0" in refusal(delivered, Annotated[int, Field(gt=0)], 0)
    assert "payload would arrive as Paid" in refusal(delivered, Signed, Repaid(cents=1))
    assert "union_tag_invalid" in refusal(delivered, Pet, {"type": CODE})
    assert "discriminator" in refusal(delivered, Pet, {})
    digits = "0.10000000000000000001"
    data = decode(f'{{"type":"dog","price":{digits}}}', keeps_digits=True)
    assert JobKind("k", Pet, queue="q")._read(data).price == Decimal(digits)


def test_a_deprecated_field_is_compared_without_a_warning():
    old = model(int, Field(deprecated="use another"))
    scaled = model(Annotated[int, AfterValidator(lambda it: it * 100)], Field(deprecated=True))
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        assert delivered(old, old(it=1)) == delivered(old, old(it=1), old.model_validate) == old(it=1)
        assert delivered(list[old], [old(it=1)]) == [old(it=1)]
        assert "payload.it would arrive with another value" in refusal(delivered, scaled, scaled(it=1))


def test_a_validator_may_convert_on_purpose():
    def adapted(hint, value):
        return delivered(hint, value, TypeAdapter(hint).validate_python)

    one, two = Paid(cents=1), Paid(cents=2)
    assert adapted(list[Paid | Repaid], [one]) == [one]
    assert adapted(list[Price], [{"cents": 5}])[0].cents == adapted(list[Price], [Charge(5)])[0].cents == 500
    assert adapted(list[Annotated[int, AfterValidator(lambda it: it * 100)]], [5]) == [500]
    assert adapted(Annotated[list[Paid], AfterValidator(lambda it: it[::-1])], [one, two]) == [two, one]
    assert adapted(Annotated[Paid | Repaid, AfterValidator(lambda _: Repaid(cents=2))], one) == Repaid(cents=2)
    assert delivered(Repaid, one, Repaid.model_validate) == Repaid(cents=1)
    assert delivered(Paid | Repaid, one, lambda it: Repaid(**it)) == Repaid(cents=1)
    assert delivered(list[Paid], [one], lambda it: [Paid(cents=it[0]["cents"] * 2)]) == [two]
    assert delivered(Loose, Loose(UUID(int=1), {1: 2}), lambda it: Loose(**it)) == Loose(str(UUID(int=1)), {"1": 2})


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Refund | Charge, Refund(500, "broken")),
        (Charge | Refund, Charge(500)),
        (Deploy, Deploy()),
        (Revealed, Revealed(password=CODE)),
        (float, 5),
        (str, "**********"),
        (str, Speed.FAST),
        (Counted, counted(cache=2)),
        (dict[Speed, int], {Speed.FAST: 1}),
        (Page[int], Page(items=[1])),
        own(dict[int, set[UUID]], {1: {UUID(int=1), UUID(int=2)}}),
        own(tuple[timedelta, bytes, Literal["a"]], (timedelta(1), b"a", "a")),
        own(Charge | Refund, Refund(1, "broken")),
    ],
)
def test_a_value_that_arrives_equal(hint, value):
    assert delivered(hint, value) == value


def test_the_documented_conversions():
    now = datetime(2030, 1, 2, tzinfo=UTC)
    assert delivered(list[int], (1, 2)) == [1, 2]
    assert delivered(Charge, {"cents": 1, "newer": 2}) == Charge(1)
    assert delivered(Scaled, {"cents": 5}).cents == delivered(Price, {"cents": 5}).cents == 500
    assert delivered(list[UUID], [str(UUID(int=1))]) == [UUID(int=1)]
    assert delivered(dict, {"a": [now, Charge(1)]}) == {"a": [now.isoformat(), {"cents": 1}]}
    assert delivered(*own(dict[str, Any], {"a": now})).it == {"a": "2030-01-02T00:00:00Z"}
    assert delivered(*own(dict, {UUID(int=1): 1})).it == {str(UUID(int=1)): 1}
    assert delivered(int, 5, validator=lambda it: it * 100) == 500
    assert delivered(dict[str, Any], {"a": {2, 1}}, encoder=sorted) == {"a": [1, 2]}
    assert delivered(datetime, now.replace(microsecond=1), encoder=lambda it: it.isoformat("T", "seconds")) == now
    excluding = model(SecretStr | None, Field(None, exclude=True))
    assert delivered(excluding, excluding(it=CODE)).it is None


def test_a_secret_is_refused_without_a_kind_too():
    job = make_job(0)
    for write in (lambda it: job.push("q", it), lambda it: job.put("n", "k", it, ttl=60)):
        with pytest.raises(Invalid, match=r"\.password is a secret"):
            write(Login(password=CODE))
        write(Revealed(password=CODE))
        write("*" * 10)


def quote(value):
    raise ValueError(f"{value!r} has expired")


class Tagged(BaseModel):
    type: Literal["a"]


class OtherTagged(BaseModel):
    type: Literal["b"]


@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(
    ("hint", "data", "text"),
    [
        (int, CODE, "payload.it: Input should be a valid integer"),
        (Refund, {"reason": CODE}, "payload.it.cents: Field required"),
        (dict[int, int], {CODE: 1}, "payload.it: Input should be a valid integer"),
        (Annotated[str, AfterValidator(quote)], CODE, "payload.it: Value error, '[value]' has expired"),
        (Annotated[Tagged | OtherTagged, Field(discriminator="type")], {"type": CODE}, "payload.it is not valid"),
    ],
)
def test_an_error_of_pydantic_quotes_no_value(hint, data, text):
    cls = model(hint)
    assert text in refusal(JobKind("k", cls, queue="q")._read, {"it": data})
    assert text in refusal(JobKind("k", cls, queue="q", validator=cls.model_validate)._read, {"it": data})
    assert text in refusal(delivered, cls, cls.model_construct(it=data))


def test_an_error_of_a_validator_quotes_no_value():
    kind = JobKind("k", int, queue="q", validator=lambda it: int(it["code"]))
    for code in CODE, CODE * 100:
        assert "invalid literal for int() with base 10: '[value]" in refusal(kind._read, {"code": code})
    assert refusal(kind._read, {"other": 1}) == "invalid payload for k: 'code'"


async def test_a_dead_letter_and_the_log_quote_no_value(connect, admin, queue, caplog):
    await admin.configure(queue, {"retryLimit": 0})
    await admin.push(queue, {"it": CODE}, headers={"kind": "k"})
    handlers = [JobKind("k", model(int), queue=queue).handle(print)]
    async with working(connect().worker_for("g", handlers, tracebacks=True)):
        [letter] = await dead_letters(admin, queue, 1)
    assert "payload.it" in letter.error and CODE not in letter.error + caplog.text


@dataclass
class Invoice:
    totals: list[Decimal]
    rate: float


class InvoiceModel(BaseModel):
    totals: list[Decimal | None] = Field(alias="totals")
    rate: float


@pytest.mark.parametrize("cls", [Invoice, InvoiceModel])
async def test_a_json_number_is_an_exact_decimal(connect, admin, queue, cls):
    client, found, texts = connect(), [], ["19.99", "19.90", "12345678901234567890.123456789", "7"]
    kind = JobKind("k", cls, queue=queue, result=Decimal, result_ttl=60)
    for id in "polled", "popped by a commit":
        data = Json(f'{{"totals": [{",".join(texts)}], "rate": 0.50}}')
        await admin.push(queue, data, transaction_id=id, headers={"kind": "k"})
    async with working(client.worker_for("g", [kind.handle(lambda it, _: found.append(it) or 19.99)])):
        assert await client.job(kind, id).result("g") == Decimal("19.99")
    assert [([str(total) for total in it.totals], type(it.rate)) for it in found] == [(texts, float)] * 2


@pytest.mark.parametrize(
    ("hint", "result", "text"),
    [
        (None, "x" * 70_000, "65536"),
        (None, json.loads("[" * 124 + "]" * 124), "cannot be stored"),
        (None, {"a": object()}, "in result['a']"),
        (Refund, Charge(1), "result.reason is missing"),
        (Charge, Refund(1, CODE), "result would arrive as Charge"),
        (Charge | Refund, Refund(1, CODE), "result would arrive as Charge"),
        (Login, Login(password=CODE), "result.password is a secret"),
        (dict, Login(password=CODE), "result.password is a secret"),
        (str | UUID, UUID(int=1), "result would arrive as str"),
        (dict[str, int] | Charge, Charge(1), "result would arrive as dict"),
        (dict[int, str], {1: CODE}, "result is not a valid int"),
        (dict[int | str, str], {1: CODE}, "result would arrive with other keys"),
        (dict, {1: 1, "1": 2}, "result would arrive with other keys"),
        (list[Deploy], [Deploy(dry_run=True)], "result[0].dry_run"),
        (Price, Price(cents=5), "result.cents"),
    ],
    ids=range(15),
)
async def test_a_result_that_cannot_be_stored_is_a_dead_letter_at_once(connect, admin, queue, hint, result, text):
    def handle(n, job):
        attempts.append(job.attempt)
        job.put("test", queue, 1, ttl=60)
        return result

    client, attempts, kind = connect(), [], JobKind("k", int, queue=queue, result=hint, result_ttl=60)
    await admin.configure(queue, {"retryLimit": 2})
    job = await client.enqueue(kind, 1)
    async with working(client.worker_for("g", [kind.handle(handle)])):
        with pytest.raises(JobFailed) as raised:
            await job.result("g")
    assert text in str(raised.value) and CODE not in str(raised.value)
    assert (attempts, await admin.kv.get("test", queue)) == ([1], None)


async def test_a_result_needs_its_type_only_as_json(connect, queue):
    id, day = UUID(int=1), date(2030, 1, 2)
    cases = [
        (dict, Charge(1), {"cents": 1}),
        (dict, Deploy(dry_run=True), {"dryRun": True}),
        (dict, {200: 5, None: 6}, {"200": 5, "null": 6}),
        (dict, Json('{"a": 1}'), {"a": 1}),
        (dict[str, int], {200: 5}, {"200": 5}),
        (dict[str, Any], {"a": {200: 5}}, {"a": {"200": 5}}),
        (list[dict[str, int]] | None, (Charge(1), Paid(cents=2)), [{"cents": 1}, {"cents": 2}]),
        (str, id, str(id)),
        (list[str], [id, day, Decimal("1.50")], [str(id), "2030-01-02", "1.50"]),
        (list[int], RootModel[list[int]]([1]), [1]),
        (list[int], {2, 1}, [1, 2]),
        (TypedDict("Row", {"cents": int}), Charge(1), {"cents": 1}),
        (Charge, Paid(cents=1), Charge(1)),
        (Loose, Loose(id, {1: day}), Loose(str(id), {"1": "2030-01-02"})),
    ]
    client = connect(encoder=lambda it: sorted(it) if isinstance(it, set) else NotImplemented)
    kinds = [JobKind(f"k{n}", int, queue=queue, result=case[0], result_ttl=60) for n, case in enumerate(cases)]
    async with working(client.worker_for("g", [kind.handle(lambda n, _: cases[n][1]) for kind in kinds])):
        for n, kind in enumerate(kinds):
            assert await (await client.enqueue(kind, n)).result("g") == cases[n][2]


async def test_only_a_stored_result_is_at_fault(connect, admin, queue):
    def handle(n, job):
        job.put("test", queue, "x" * (70_000 if job.attempt == 1 else 1), ttl=60)
        return "fine"

    client, stored = connect(), JobKind("stored", int, queue=queue, result=str, result_ttl=60, partition=str)
    unstored = JobKind("unstored", int, queue=queue, result=Charge, partition=str)
    await admin.configure(queue, {"retryLimit": 1})
    first, second = await client.enqueue(unstored, 1), await client.enqueue(stored, 1)
    async with working(client.worker_for("g", [stored.handle(handle), unstored.handle(lambda *_: object())])):
        assert await second.result("g") == "fine"
    assert await first.state("g") == "completed"


async def test_a_repair_is_checked(connect, admin, queue):
    client = connect()
    await client.push(queue, 0)
    await consume(client, queue, 1, lambda job: DeadLetter("wrong"))
    [letter] = await dead_letters(admin, queue, 1)
    for payload in Login(password=CODE), Deploy(dry_run=True), Scaled(5):
        with pytest.raises(Invalid, match=r"payload\.\w+ "):
            await client.dead_letters.replay(letter.id, payload=payload)
    await client.dead_letters.replay(letter.id, payload=Loose(UUID(int=1), {1: 2}))
    assert [job.data for job in await consume(client, queue, 1)] == [{"id": str(UUID(int=1)), "codes": {"1": 2}}]

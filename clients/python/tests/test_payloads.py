"""The checks of a kind's payload, and the recording clients. Nothing here needs a broker."""

from dataclasses import dataclass, field
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import Literal, NewType, NotRequired, TypedDict
from uuid import UUID

import pydantic
import pytest

from queen_client import Invalid, JobKind
from queen_client.testing import AsyncRecordingClient, EnqueuedJob, RecordingClient, make_job, writes_of

Sku = NewType("Sku", str)


class Color(Enum):
    RED = "red"


class Line(TypedDict):
    sku: Sku
    note: "NotRequired[str]"


@dataclass
class Order:
    id: UUID
    total: Decimal
    day: date
    color: Color
    lines: list[Line]
    weights: dict[str, float]
    speed: Literal["slow", "fast"] = "slow"
    count: int = 0
    parts: "list[Order]" = field(default_factory=list)
    due: datetime | None = None


class Model(pydantic.BaseModel, strict=True, extra="forbid"):
    user_id: int = pydantic.Field(gt=0, alias="userId")
    day: date


ORDER = Order(UUID(int=1), Decimal("1.50"), date(2030, 1, 2), Color.RED, [{"sku": Sku("tea")}], {"tea": 1})
ORDERS = JobKind("order", Order, queue="q")


def sent(kind, payload):
    client = RecordingClient()
    client.enqueue(kind, payload)
    return client.enqueued[0].payload


def test_a_handler_gets_the_value_that_was_enqueued():
    nested = Order(**vars(ORDER) | {"parts": [ORDER], "due": datetime(2030, 1, 2, tzinfo=UTC)})
    assert ORDERS._read(sent(ORDERS, nested) | {"newer": 1}) == nested


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"id": "secret"}, "payload.id is not a valid UUID"),
        ({"total": "secret"}, "payload.total is not a valid Decimal"),
        ({"color": "secret"}, "payload.color is not a valid Color"),
        ({"count": True}, "payload.count is not a valid int"),
        ({"speed": "secret"}, "payload.speed is not a valid"),
        ({"due": 7}, "payload.due is not a valid"),
        ({"lines": "secret"}, "payload.lines is not a valid"),
        ({"lines": [{"note": "secret"}]}, "payload.lines[0].sku is missing"),
        ({"weights": {"tea": "secret"}}, "payload.weights['tea'] is not a valid float"),
    ],
)
def test_a_wrong_field_is_named_without_its_value(change, reason):
    for check in (lambda: sent(ORDERS, Order(**vars(ORDER) | change)), lambda: ORDERS._read(vars(ORDER) | change)):
        with pytest.raises(Invalid) as raised:
            check()
        assert reason in str(raised.value) and "secret" not in str(raised.value)


def test_a_pydantic_model():
    kind, model = JobKind("model", Model, queue="q"), Model(userId=1, day=date(2030, 1, 2))
    assert sent(kind, model) == {"userId": 1, "day": "2030-01-02"}
    assert kind._read(sent(kind, model)) == model
    model.user_id = 0
    with pytest.raises(Invalid, match="greater than 0"):
        sent(kind, model)


def test_another_type_needs_a_validator():
    with pytest.raises(Invalid, match="use a Pydantic model or a validator"):
        sent(JobKind("pair", tuple[int, int], queue="q"), (1, 2))
    kind = JobKind("pair", tuple, queue="q", validator=pydantic.TypeAdapter(tuple[int, int]).validate_python)
    assert kind._read(sent(kind, (1, 2))) == (1, 2)
    with pytest.raises(Invalid):
        sent(kind, (1, 2, 3))


@pytest.mark.parametrize("options", [{"debounce": str}, {"delay": 1}, {"max_wait": 1}, {"result_ttl": 0}], ids=str)
def test_an_invalid_definition(options):
    with pytest.raises(Invalid):
        JobKind("n", int, queue="q", **options)


def test_a_refused_job_is_not_recorded():
    client = RecordingClient()
    for functions in {"unique": lambda _: None}, {"key": lambda _: ""}, {"id": lambda _: None}, {"partition": int}:
        with pytest.raises(Invalid):
            client.enqueue(JobKind("n", int, queue="q", **functions), 1)
    with pytest.raises(Invalid, match="dealy"):
        client.enqueue(JobKind("n", int, queue="q"), 1, dealy=1)
    with pytest.raises(Invalid, match="needs a broker"):
        client.kv.get("shop", "orders")
    assert client.enqueued == []


@pytest.mark.anyio
async def test_all_recordings_have_one_form():
    kind = JobKind("n", int, queue="q", key=lambda _: "acme", partition=str, id=lambda n: f"n-{n}")
    blocking, concurrent, job = RecordingClient(), AsyncRecordingClient(), make_job(0)
    for n, delay in (1, None), (2, 1.5):
        blocking.enqueue(kind, n, delay=delay)
        await concurrent.enqueue(kind, n, delay=delay)
        job.enqueue(kind, n, delay=delay)
    expected = [EnqueuedJob("n", "q", "acme", f"acme/{n}", f"n-{n}", n, delay) for n, delay in ((1, None), (2, 1.5))]
    assert blocking.enqueued == concurrent.enqueued == writes_of(job).jobs == expected


def test_a_recording_shows_unique_and_recurring_jobs():
    client, kind = RecordingClient(), JobKind("n", int, queue="q", key=lambda _: "acme", unique=str)
    (writes := client.transaction()).enqueue(kind, 2)
    jobs = [client.enqueue(kind, 1), *client.commit(writes)]
    client.schedule(kind, 3, name="nightly", cron="@daily")
    assert client.enqueued == [
        EnqueuedJob("n", "q", "acme", None, jobs[0].id, 1, unique="1"),
        EnqueuedJob("n", "q", "acme", None, jobs[1].id, 2, unique="2"),
        EnqueuedJob("n", "q", "acme", None, None, 3, cron="@daily", unique="3"),
    ]
    with pytest.raises(Invalid, match="needs a broker"):
        jobs[0].state("g")


@pytest.mark.anyio
async def test_an_async_handler_saves_checkpoints_without_a_broker():
    job = make_job(0, checkpoint={"row": 1})
    assert await job.last_checkpoint_async() == {"row": 1}
    await job.checkpoint_async(2)
    assert (await job.last_checkpoint_async(), writes_of(job).checkpoints) == (2, [2])

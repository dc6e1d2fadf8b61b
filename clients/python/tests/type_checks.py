"""Calls that mypy must refuse, and the types that it must infer. It reports each `ignore` that hides no error."""

from dataclasses import dataclass
from typing import Any, TypedDict, assert_type

from queen_client import AsyncClient, Client, Job, JobKind
from queen_client.testing import AsyncRecordingClient, RecordingClient


@dataclass
class Mail:
    to: str


class Page(TypedDict):
    number: int


mail = JobKind("mail", Mail, queue="q", key=lambda it: it.to)
count = JobKind("count", Page, queue="q", result=int, result_ttl=60)
JobKind("misspelt", Mail, queue="q", key=lambda it: it.too)  # type: ignore[attr-defined]
JobKind("unique", Page, queue="q", unique=lambda it: it["number"])  # type: ignore[arg-type, return-value]
JobKind("number", Page, queue="q", id=lambda it: it["number"])  # type: ignore[arg-type, return-value]
JobKind("guarded", Mail, queue="q", group="g", on_failure=mail, priority="high")
JobKind("other payload", Mail, queue="q", group="g", on_failure=count)  # type: ignore[misc]
JobKind("urgent", Mail, queue="q", priority="urgent")  # type: ignore[arg-type]


def send(payload: Mail, job: Job) -> None:
    job.enqueue(count, Page(number=1))
    job.enqueue(count, payload)  # type: ignore[misc]
    job.add_part(count, payload)  # type: ignore[misc]
    with job.open_batch(mail, payload, id="b") as batch:
        batch.enqueue(count, payload, id="p")  # type: ignore[misc]
    if job.cancel_cause == "canceled":  # type: ignore[comparison-overlap]
        return


async def measure(page: Page, job: Job) -> int:
    return page["number"]


def describe(page: Page, job: Job) -> str:
    return "one"


mail.handle(send)
count.handle(measure)
count.handle(send)  # type: ignore[arg-type]
count.handle(describe)  # type: ignore[arg-type]


def blocking(client: Client) -> None:
    assert_type(client.enqueue(count, Page(number=1)).result("g"), int)
    assert_type(client.job(count, "id").result("g"), int)
    assert_type(client.job("q", "id").result("g"), Any)
    assert_type(client.job(count, "id").result(timeout=1), int)
    assert_type(client.commit(client.transaction())[0].duplicate, bool)
    client.worker_for([mail.handle(send)], concurrency=2)
    client.worker_for("g", [mail.handle(send)], concurrency=2)
    client.worker_for(group="g", handlers=[mail.handle(send)])
    client.enqueue("mail", Mail("ada"))  # type: ignore[arg-type]
    client.enqueue(mail, {"too": 7})  # type: ignore[misc]
    client.enqueue(mail, Page(number=1))  # type: ignore[misc]
    client.enqueue(count, {"number": "one"})  # type: ignore[misc]
    client.enqueue(mail, Mail("ada"), dealy=1)  # type: ignore[call-arg]
    client.schedule(mail, Mail("ada"), name="n", cron="* * * * *")
    client.schedule(mail, Page(number=1), name="n", cron="* * * * *")  # type: ignore[misc]
    client.transaction().enqueue(mail, "ada")  # type: ignore[misc]
    client.worker_for("g", [send])  # type: ignore[list-item]
    client.dead_letters.replay_all("q", eror="timeout")  # type: ignore[call-arg]
    with client.batch(count, Page(number=1), id="b", deadline=60) as batch:
        batch.enqueue(mail, Mail("ada"), id="p")
        batch.enqueue(mail, Page(number=1), id="p")  # type: ignore[misc]
        batch.enqueue(mail, Mail("ada"), id="p", delay=1)  # type: ignore[call-arg]
    assert_type(batch.job.result(), int)
    assert_type(client.batch_of(count, "b").counts().pending, int)
    if client.job(mail, "id").state("g") == "done":  # type: ignore[comparison-overlap]
        return


async def concurrent(client: AsyncClient) -> None:
    job = await client.enqueue(count, Page(number=1))
    assert_type(await job.result("g"), int)
    async with client.batch(count, Page(number=1), id="b") as batch:
        await batch.enqueue(mail, Page(number=1), id="p")  # type: ignore[misc]
    assert_type(await batch.job.result(), int)
    await client.enqueue(mail, Page(number=1))  # type: ignore[misc]
    await client.schedule(mail, Page(number=1), name="n", cron="* * * * *")  # type: ignore[misc]


async def recording() -> None:
    blocking(RecordingClient())
    await concurrent(AsyncRecordingClient())
    blocking(AsyncRecordingClient())  # type: ignore[arg-type]

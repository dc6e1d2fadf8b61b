"""Enqueuing and handling kinds of job, and a job by its ID."""

import asyncio
import signal
from dataclasses import dataclass, replace
from decimal import Decimal

import httpx
import pytest
from conftest import PATIENCE, answer, dead_letters, drop_response, exit_code, logged, run, stored, until, working
from opentelemetry.sdk.trace import TracerProvider

from queen_client import (
    AsyncClient,
    Client,
    Conflict,
    DeadLetter,
    Forbidden,
    Invalid,
    JobFailed,
    JobKind,
    NoResult,
    NotFound,
    _dispatch,
)

pytestmark = pytest.mark.anyio


@dataclass
class Mail:
    tenant: str
    n: int


@pytest.fixture
def mail(queue):
    return JobKind("mail", Mail, queue=queue, key=lambda it: it.tenant, result=Decimal, result_ttl=60)


async def reaches(job, state, group="g"):
    async with asyncio.timeout(PATIENCE):
        while await job.state(group) != state:
            await asyncio.sleep(0.02)


def acks(proxy):
    return [it for seen in proxy.requests("ack") for it in seen.json["acknowledgments"]]


async def test_a_job_from_its_enqueue_to_its_result(connect, admin, queue, mail):
    client = connect()
    job = await client.enqueue(mail, Mail("acme", 3))
    assert job.partition.startswith("acme/spread-")
    assert (await admin.configure(queue))["unorderedSpread"]
    other = connect().job(mail, job.id, key="acme")
    assert (await other.state("g"), other.partition) == ("waiting", job.partition)
    async with working(client.worker_for("g", [mail.handle(lambda it, _: Decimal(it.n) / 2)])):
        assert await job.result("g") == await other.result("g") == Decimal("1.5")
    assert await client.job(queue, job.id).result("g") == "1.5"
    assert await other.state("g") == "completed"
    assert [it.kind for it in await admin.find_job(queue, job.id)] == ["mail"]


async def prevent_a_separator(admin, queue):
    """A slash as the separator would change what this limit covers, so the queue gets none."""
    await admin.push(queue, 0, partition="eu/p")
    await admin.configure_keys(queue, max_in_flight=8)


async def test_a_key_needs_a_separator_and_uses_the_queues_own(connect, admin, queue, mail):
    client, ordered = connect(), replace(mail, partition=lambda _: "p")
    await prevent_a_separator(admin, queue)
    with pytest.raises(Invalid, match="has no separator"):
        await client.enqueue(ordered, Mail("acme", 1))
    await admin.configure_keys(queue, separator=":")
    assert (await client.enqueue(ordered, Mail("a/b", 1))).partition == "a/b:p"
    with pytest.raises(Invalid, match='cannot contain ":"'):
        await client.enqueue(ordered, Mail("a:b", 1))
    writes = client.transaction()
    ids = [writes.enqueue(ordered, Mail("acme", 2)), writes.enqueue(ordered, Mail("acme", 3), delay=3600)]
    await client.commit(writes)
    now, later = [(await admin.find_job(queue, it))[0] for it in ids]
    assert now.partition == later.partition == later.timer_key.split("/")[0] == "acme:p"


async def test_a_handler_enqueues_with_its_ack(connect, admin, queue, mail):
    def handle(n, job):
        job.enqueue(replace(mail, queue=f"{queue}-{'plain' if n == 0 else 'new'}"), Mail("acme", n))

    client, first = connect(), JobKind("n", int, queue=queue, partition=lambda _: "p")
    await prevent_a_separator(admin, f"{queue}-plain")
    await admin.configure(queue, {"retryLimit": 0})
    jobs = [await client.enqueue(first, n) for n in range(3)]
    async with working(client.worker_for("g", [first.handle(handle)])):
        await reaches(jobs[2], "completed")
    assert "has no separator" in (await dead_letters(admin, queue, 1))[0].error
    assert sorted(it["n"] for each in (await stored(admin, f"{queue}-new")).values() for it in each) == [1, 2]
    assert (await admin.configure(f"{queue}-new"))["unorderedSpread"]


async def test_unknown_skipped_and_missing_kinds(connect, admin, proxy, queue, mail):
    client, plain = connect(proxy.url), []
    for name in "old", "new", None:
        await admin.push(queue, 0, partition=str(name), transaction_id=str(name), headers=name and {"kind": name})
    handlers = [mail.handle(lambda *_: None)]
    async with working(client.worker_for("g", handlers, skip=["old"])):
        await until(lambda: len(acks(proxy)) >= 3)
    assert {it["transactionId"]: (it["status"], it.get("unknownKind"), it.get("error")) for it in acks(proxy)} == {
        "old": ("completed", None, None),
        "new": ("retry", "new", None),
        "None": ("retry", "", None),
    }
    async with working(client.worker_for("h", handlers, without_kind=plain.append)):
        await until(lambda: plain)
    assert [job.transaction_id for job in plain] == ["None"]


async def test_invalid_workers(url, mail):
    async def concurrent(payload, job):
        pass

    handler = mail.handle(print)
    with Client(url) as client:
        for handlers, options in [
            ([], {}),
            ([print], {}),
            ([handler, handler], {}),
            ([handler], {"skip": ["mail"]}),
            ([handler], {"skip": "old"}),
            ([handler], {"result_ttl": 60}),
            ([mail.handle(concurrent)], {}),
        ]:
            with pytest.raises(Invalid):
                client.worker_for("g", handlers, **options)


async def test_one_worker_serves_kinds_of_one_name_in_two_queues(connect, queue):
    client, seen = connect(), {}
    first, second = [JobKind("step", int, queue=f"{queue}-{n}", group="g") for n in (1, 2)]
    await client.enqueue(first, 1)
    await client.enqueue(second, 2)
    handlers = [first.handle(lambda n, _: seen.update(first=n)), second.handle(lambda n, _: seen.update(second=n))]
    async with working(client.worker_for(handlers)):
        await until(lambda: len(seen) == 2)
    assert seen == {"first": 1, "second": 2}


async def test_a_kind_names_its_group(connect, queue, mail):
    client, sent, other = connect(), replace(mail, group="g"), JobKind("n", int, queue=f"{queue}-2", group="h")
    jobs = [await client.enqueue(sent, Mail("acme", 1)), await client.enqueue(other, 1)]
    async with working(client.worker_for([sent.handle(lambda *_: 1), other.handle(lambda *_: None)])):
        assert await jobs[0].result() == 1
        await reaches(jobs[1], "completed", None)
    assert [await jobs[1].state(it) for it in ("g", "h")] == ["unknown", "completed"]
    async with working(client.worker_for("audit", [sent.handle(lambda *_: 2)])):
        assert await jobs[0].result("audit") == 2
    for job in client.job(mail, jobs[0].id), client.job(queue, jobs[0].id):
        for call in job.state, job.progress, job.result:
            with pytest.raises(Invalid, match="needs a group"):
                await call()


async def test_a_worker_without_a_group_needs_one_for_each_queue(connect, mail):
    client, first, second = connect(), replace(mail, group="g"), replace(mail, name="other", group="h")
    with pytest.raises(Invalid, match="mail names no group"):
        client.worker_for([mail.handle(print)])
    with pytest.raises(Invalid, match="different groups, 'g' and 'h'"):
        client.worker_for([first.handle(print), second.handle(print)])
    client.worker_for("app", [first.handle(print), second.handle(print)])


async def test_each_unknown_kind_is_logged_once(connect, admin, proxy, queue, mail, caplog, monkeypatch):
    monkeypatch.setattr(_dispatch, "_LOGGED_KINDS_MAX", 2)
    for n, name in enumerate("aabbc"):
        await admin.push(queue, 0, partition=str(n), headers={"kind": name})
    async with working(connect(proxy.url).worker_for("g", [mail.handle(print)])):
        await until(lambda: len({it["transactionId"] for it in acks(proxy)}) == 5)
    assert len(set(lines := logged(caplog))) == len(lines) == 2
    assert all("the unknown kind '" in it and queue in it for it in lines)


async def test_the_refusal_of_one_queue_stops_all(connect, proxy, queue, mail):
    proxy.once(f"pop/queue/{queue}-2", answer(403, {"error": "no", "code": "forbidden"}))
    handlers = [mail.handle(print), JobKind("n", int, queue=f"{queue}-2").handle(print)]
    with pytest.raises(Forbidden):
        await run(connect(proxy.url).worker_for("g", handlers))


async def test_a_cancelled_run_finishes_the_jobs_of_all_queues(admin, queue):
    async def handle(n, job):
        started.append(n)
        await go.wait()

    started, go = [], asyncio.Event()
    idle, *kinds = [JobKind(f"k{n}", int, queue=f"{queue}-{n}") for n in range(3)]
    jobs = [await admin.enqueue(kind, 1) for kind in kinds]
    running = asyncio.create_task(admin.worker_for("g", [it.handle(handle) for it in (idle, *kinds)]).run())
    await until(lambda: len(started) == 2)
    running.cancel()
    await asyncio.wait([running], timeout=0.5)
    go.set()
    with pytest.raises(asyncio.CancelledError):
        await running
    assert [await job.state("g") for job in jobs] == ["completed"] * 2


async def test_ctrl_c_finishes_the_jobs_of_all_queues(programs, admin, queue):
    program = programs.script("""
        import os, signal, sys, time
        from queen_client import Client, JobKind

        def handle(n, job):
            sys.stdout.write("started\\n")
            sys.stdout.flush()
            while not worker._is_stopped:
                time.sleep(0.01)

        signal.signal(signal.SIGINT, signal.default_int_handler)
        client, kinds = Client.from_env(), [JobKind(it, int, queue=os.environ["QUEUE"] + it) for it in "ab"]
        for kind in kinds:
            client.enqueue(kind, 1, id="one")
        (worker := client.worker_for("g", [kind.handle(handle) for kind in kinds])).run()
    """)
    await until(lambda: len(program.lines()) == 2)
    program.process.send_signal(signal.SIGINT)
    assert await exit_code(program) != 0
    assert [await admin.job(queue + it, "one").state("g") for it in "ab"] == ["completed"] * 2


async def test_a_delayed_job_is_awaited_or_cancelled(connect, proxy, queue, mail):
    client = connect(proxy.url)
    soon, late = [await client.enqueue(mail, Mail("acme", 1), delay=delay) for delay in (0.5, 3600)]
    assert await late.state("g") == "scheduled"
    with pytest.raises(NoResult):
        await late.result("g", timeout=0.1)
    async with working(client.worker_for("g", [mail.handle(lambda it, _: it.n)])):
        assert await soon.result("g") == 1
    waiting = asyncio.ensure_future(late.result("g"))
    proxy.once("jobs/cancel", drop_response)
    assert await client.job(mail, late.id, key="acme").cancel()
    with pytest.raises(JobFailed) as raised:
        await waiting
    assert (raised.value.code, await late.state("g"), await late.cancel()) == ("cancelled", "cancelled", None)
    absent = client.job(mail, "absent")
    assert (await absent.state("g"), await absent.progress("g"), await absent.cancel()) == ("unknown", None, None)
    with pytest.raises(NotFound):
        await absent.result("g")


async def test_an_id_in_two_partitions_needs_its_key(connect, mail):
    client = connect()
    for tenant in "acme", "globex":
        await client.enqueue(mail, Mail(tenant, 1), id="same")
    with pytest.raises(Conflict):
        await client.job(mail, "same").cancel()
    await client.job(mail, "same", key="acme").cancel()
    assert [await client.job(mail, "same", key=it).state("g") for it in ("acme", "globex")] == ["cancelled", "waiting"]
    with pytest.raises(Invalid, match="stores no results"):
        await client.job(replace(mail, result_ttl=None), "same", key="acme").result("g")


async def test_spans_have_the_kind(programs):
    program = programs.script("""
        import os
        from opentelemetry import trace
        from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
        from queen_client import Client, JobKind

        PARTITION = "messaging.destination.partition.id"

        class Spans(SpanProcessor):
            def on_end(self, span):
                print(span.kind.name, span.attributes["queen.job.kind"], span.attributes[PARTITION][:7])

        trace.set_tracer_provider(provider := TracerProvider())
        provider.add_span_processor(Spans())
        client, kind = Client.from_env(), JobKind("count", int, queue=os.environ["QUEUE"])
        client.enqueue(kind, 1)
        (worker := client.worker_for("g", [kind.handle(lambda *_: worker.stop())])).run()
    """)
    assert (await exit_code(program), program.lines()) == (0, ["PRODUCER count spread-", "CONSUMER count spread-"])


async def test_a_failure_that_the_handler_does_not_raise_is_on_its_span(programs):
    program = programs.script("""
        import os
        from opentelemetry import trace
        from opentelemetry.sdk.trace import SpanProcessor, TracerProvider
        from queen_client import Client, DeadLetter, JobKind, Retry

        class Spans(SpanProcessor):
            def on_end(self, span):
                if span.kind.name == "CONSUMER":
                    print(span.status.status_code.name, span.attributes.get("error.type"))

        def handle(n, job):
            if n == 2:
                worker.stop()
            return [DeadLetter("no"), "not a number", Retry(delay=60)][n]

        trace.set_tracer_provider(provider := TracerProvider())
        provider.add_span_processor(Spans())
        kind = JobKind("a", int, queue=os.environ["QUEUE"], partition=lambda _: "p", result=int, result_ttl=60)
        client = Client.from_env()
        for n in range(3):
            client.enqueue(kind, n)
        (worker := client.worker_for("g", [kind.handle(handle)])).run()
    """)
    assert (await exit_code(program), program.lines()) == (0, ["ERROR DeadLetter", "ERROR DeadLetter", "UNSET None"])


async def test_the_runs_of_a_schedule_do_not_join_the_trace_that_set_it(client, admin, queue):
    kind, yearly = JobKind("a", str, queue=queue), "0 0 1 1 *"
    own = f"00-{'1' * 32}-{'2' * 16}-01"
    with TracerProvider().get_tracer("test").start_as_current_span("deploy"):
        timer = await client.schedule(kind, "schedule", name="yearly", cron=yearly)
        await client.timers.schedule(queue, "recurring", "recurring", cron=yearly)
        await client.timers.schedule(queue, "own", "own", cron=yearly, headers={"traceparent": own})
        await client.timers.schedule(queue, "once", "once", delay=3600)
    for key in timer, "recurring", "own", "once":
        await client.timers.run(queue, key)
    messages = (await admin.request("GET", "/api/v1/messages", query={"queue": queue}))["messages"]
    parents = {it["data"]: it.get("headers", {}).get("traceparent") for it in messages}
    assert parents.pop("once")
    assert parents == {"schedule": None, "recurring": None, "own": own}


async def test_a_debounce_has_a_longest_wait(connect, admin, queue):
    client, edit = connect(), JobKind("edit", int, queue=queue, debounce=str, delay=1, max_wait=1.5)
    async with asyncio.timeout(PATIENCE):
        while not await stored(admin, queue):
            await client.enqueue(edit, 1)
            await asyncio.sleep(0.05)


async def test_a_recurring_job_is_run_now(connect, admin, queue, mail):
    client = connect()
    timer = await client.schedule(mail, Mail("acme", 1), name="yearly", cron="0 0 1 1 *")
    [due] = [it.scheduled_for for it in await admin.find_job(queue, timer)]
    job = client.job(mail, await client.timers.run(queue, timer))
    async with working(client.worker_for("g", [mail.handle(lambda it, _: it.n)])):
        await reaches(job, "completed")
    assert [it.scheduled_for for it in await admin.find_job(queue, timer)] == [due]
    assert await client.timers.run(queue, "absent") is None


async def test_each_customer_has_its_own_schedule_of_a_name(connect, admin, queue, mail):
    def schedule(kind, tenant, n):
        return client.schedule(kind, Mail(tenant, n), name="yearly", cron="0 0 1 1 *")

    client, debounced = connect(), replace(mail, debounce=lambda it: str(it.n), delay=1)
    acme, globex = [await schedule(mail, it, 1) for it in ("acme", "globex")]
    assert acme.startswith("acme/spread-") and acme.endswith("/yearly")
    assert await schedule(mail, "acme", 2) == await schedule(debounced, "acme", 3) == acme
    assert await schedule(replace(mail, key=None, partition=lambda _: "p"), "acme", 1) == "p/yearly"
    assert await schedule(replace(mail, key=None), "acme", 1) == "yearly"
    rows = (await admin.request("GET", f"/api/v1/timers/{queue}"))["rows"]
    assert sorted(it["timerKey"] for it in rows) == [acme, globex, "p/yearly", "yearly"]


async def test_a_replay_changes_nothing_for_other_groups(connect, admin, queue, mail):
    def handle(payload, job):
        if payload.n < 0:
            raise DeadLetter("negative")
        return payload.n

    client = connect()
    own = await client.enqueue(mail, Mail("acme", -1))
    job = client.job(mail, own.id, key="acme")
    async with working(client.worker_for("audit", [mail.handle(lambda *_: 1)])):
        assert await job.result("audit") == 1
    assert await job.state("g") == "unknown"
    async with working(client.worker_for("g", [mail.handle(handle)])):
        [letter] = await dead_letters(admin, queue, 1)
        await client.dead_letters.replay(letter.id, payload=Mail("acme", 7))
        assert await job.result("g") == 7
    for it in job, own:
        assert [await it.state(group) for group in ("g", "audit", "misspelt")] == ["completed", "completed", "unknown"]
        assert await it.result("audit", timeout=5) == 1
    assert await job.result("g") == await own.result("g") == 7


async def test_a_payloads_type_is_inspected_once(admin, mail, monkeypatch):
    await admin.enqueue(mail, Mail("acme", 1))
    with monkeypatch.context() as patch:
        patch.delattr("dataclasses.fields")
        await admin.enqueue(mail, Mail("acme", 2))


async def test_dead_letters_are_filtered_repaired_and_deleted(connect, admin, queue, mail):
    def handle(payload, job):
        if payload.n < 0:
            raise DeadLetter(f"negative {payload.n}")
        return payload.n

    client = connect()
    await admin.configure(queue, {"preset": "jobs", "retryLimit": 0})
    await admin.push(queue, {"tenant": "acme"}, partition="acme/p", transaction_id="bad", headers={"kind": "mail"})
    for n in -1, -2, -3:
        await client.enqueue(mail, Mail("acme", n))
    letters, job = client.dead_letters, client.job(mail, "bad")
    async with working(client.worker_for("g", [mail.handle(handle)])):
        await dead_letters(admin, queue, 4)
        assert await job.state("g") == "failed"
        with pytest.raises(JobFailed, match="payload.n is missing"):
            await job.result("g")
        [letter] = await letters.list(queue, error="payload.n is missing")
        assert letter.kind == "mail"
        await letters.replay(letter.id, payload=Mail("acme", 7))
        assert (await job.result("g"), await job.state("g")) == (7, "completed")
    assert await letters.delete_all(queue, error="negative", where="data.n = -1") == 1
    assert await letters.delete_all(queue, error="positive") == 0
    assert await letters.replay_all(queue, where="data.n = -2") == 1
    assert [it.data["n"] for it in await letters.list(queue)] == [-3]


@pytest.mark.parametrize("is_bulk", [False, True])
async def test_a_fresh_replay_starts_without_the_checkpoint(admin, connect, queue, mail, is_bulk):
    async def handle(payload, job):
        seen.append(await job.last_checkpoint_async())
        await job.checkpoint_async(len(seen))
        raise DeadLetter("again")

    letters, seen = connect().dead_letters, []
    await admin.enqueue(mail, Mail("acme", 1))
    async with working(admin.worker_for("g", [mail.handle(handle)])):
        for fresh in False, True:
            [letter] = await dead_letters(admin, queue, 1)
            await (letters.replay_all(queue, fresh=fresh) if is_bulk else letters.replay(letter.id, fresh=fresh))
        await dead_letters(admin, queue, 1)
    assert seen == [None, 1, None]


async def test_an_older_node_is_refused_before_it_ignores_a_field(proxy, queue):
    async def older(seen, forward):
        if seen.path == "/health":
            return httpx.Response(200, json={"raft": {"kinds": 14, "clusterVersion": 14}})
        return httpx.Response(404, json={"error": "no such route", "code": "no_such_route"})

    usual, proxy.hook = proxy.hook, older
    async with AsyncClient(proxy.url) as client:
        letters = client.dead_letters
        for call in [
            letters.list(queue, error="x"),
            letters.replay_all(queue, where="data.n = 1"),
            letters.delete_all(queue, error="x"),
            letters.replay("id", payload=None),
            client.timers.run(queue, "key"),
            client.push_later(queue, 1, delay=1, debounce="d", max_wait=2),
        ]:
            with pytest.raises(Invalid) as raised:
                await call
            assert raised.value.code == "cluster_version"
        assert proxy.requests("") == []
        proxy.hook = usual
        assert await letters.list(queue, error="x") == []

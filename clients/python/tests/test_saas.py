"""The service in examples/saas, with its workers under the runner."""

import asyncio
import shutil
from pathlib import Path

import pytest
from conftest import PATIENCE, exit_code, until

from queen_client.testing import running_broker

pytestmark = pytest.mark.anyio

IMPORTS = """
    import time
    from jobs import *
    from service import *

    client = Client.from_env()
"""


@pytest.fixture
def url():
    with running_broker() as url:
        yield url


@pytest.fixture
async def service(programs):
    shutil.copytree(Path(__file__).parents[1] / "examples/saas", programs.directory, dirs_exist_ok=True)
    assert await exit_code(programs.start("service.py")) == 0


def start_workers(programs):
    return programs.start("-m", "queen_client", "handlers:worker", "--processes", "2")


async def test_every_kind_runs(service, programs, admin):
    runner = start_workers(programs)
    web = programs.script(
        IMPORTS,
        """
        sign_up(client, "acme", "ada@example.com")
        client.enqueue(send_digest, Digest("acme", ["bob@example.com"]))
        for revision in range(5):
            edit_page(client, "acme", "home", revision)
        assert client.timers.run("reports", set_up(client))
        short, long = start_export(client, "acme", 3), start_export(client, "acme", 100_000)
        assert download(client, "acme", short) == f"exports/{short}.csv"
        while not any(group.progress for group in client.find_job("reports", long)[0].groups):
            time.sleep(0.05)
        assert export_state(client, "acme", long) == "running"
        cancel_export(client, "acme", long)
        while export_state(client, "acme", long) != "cancelled":
            time.sleep(0.05)
        """,
    )
    assert await exit_code(web) == 0
    mails = ["ada@example.com: Welcome", "bob@example.com: This week's news", "staff@example.com: The nightly report"]
    expected = {"indexed home", "webhook to crm: home-4", *(f"mail to {it}" for it in mails)}
    await until(lambda: expected <= set(runner.lines()))
    assert [it for it in runner.lines() if "webhook" in it] == [f"webhook to crm: home-{n}" for n in range(5)]
    runner.process.terminate()
    assert await exit_code(runner) == 0


CRASHING = """
    import os
    import handlers

    def read_text(document, usual=handlers.read_text):
        if document.name == "crash.pdf":
            os._exit(1)
        return usual(document)

    handlers.read_text = read_text
    importer = handlers.importer
"""
IMPORT = """
    def wait_for_progress(is_reached):
        while not is_reached(progress := import_progress(client, "acme", "2026.zip")):
            time.sleep(0.05)
        print(progress)
"""


def start_importers(programs):
    programs.write("crashing.py", CRASHING)
    return programs.start("-m", "queen_client", "handlers:worker", "crashing:importer")


async def test_an_import_of_5000_documents(service, programs, admin):
    await admin.configure("documents", {"maxDeliveries": 2})
    runner = start_importers(programs)
    web = programs.script(
        IMPORTS,
        IMPORT,
        """
        documents = ["crash.pdf", "a.exe", *(f"{n}.pdf" for n in range(4996)), "b.exe", "c.exe"]
        for _ in range(2):
            start_import(client, "acme", "2026.zip", documents, "ada@example.com")
        wait_for_progress(lambda it: it.startswith("5000 of"))
        """,
    )
    assert await exit_code(web) == 0
    assert web.lines() == ["5000 of 5000, 4 failed"]
    await until(runner.lines)
    async with asyncio.timeout(PATIENCE):
        while len(rows := await admin.kv.scan("documents", "acme/")) < 5000:
            await asyncio.sleep(0.1)
    errors = {it.key: it.value["error"] for it in rows if "error" in it.value}
    assert "maxDeliveries" in errors.pop("acme/crash.pdf")
    assert errors == {f"acme/{name}.exe": "not a PDF file" for name in "abc"}
    runner.process.terminate()
    assert await exit_code(runner) == 0
    assert runner.lines() == ["mail to ada@example.com: 2026.zip: done, 4996 imported, 4 failed"]


async def test_a_preview_passes_an_import_which_is_then_cancelled(service, programs, admin):
    await admin.limit_key("documents", "acme", rate_per_second=10)
    runner = start_importers(programs)
    web = programs.script(
        IMPORTS,
        IMPORT,
        """
        start_import(client, "acme", "2026.zip", [f"{n}.pdf" for n in range(5000)], "ada@example.com")
        wait_for_progress(lambda it: not it.startswith("0 of"))
        print(show_preview(client, "acme", "urgent.pdf"))
        print(import_progress(client, "acme", "2026.zip"))
        cancel_import(client, "acme", "2026.zip")
        """,
    )
    assert await exit_code(web) == 0
    before, text, after = web.lines()
    assert text == "The text of urgent.pdf"
    assert int(after.split()[0]) - int(before.split()[0]) < 50
    await until(runner.lines)
    runner.process.terminate()
    assert await exit_code(runner) == 0
    [summary] = runner.lines()
    assert summary.startswith("mail to ada@example.com: 2026.zip: cancelled,")


async def test_200_of_2000_dead_letters_are_repaired(service, programs, admin):
    async def count(**filters):
        return (await admin.request("GET", "/api/v1/dlq", query={"queue": "mail", "limit": 1, **filters}))["total"]

    def push(n):
        data = {"tenant": f"t{n % 7}", "text": "Hello"} | ({"to": "nobody"} if n % 10 else {"too": f"{n}@example.com"})
        place = {"key": data["tenant"], "spread": True, "transaction_id": f"mail-{n}"}
        return admin.push("mail", data, headers={"kind": "mail.send"}, **place)

    await admin.configure("mail", {"retryLimit": 0})
    await asyncio.gather(*map(push, range(2000)))
    runner = start_workers(programs)
    async with asyncio.timeout(2 * PATIENCE):
        while await count() < 2000:
            await asyncio.sleep(0.1)
    assert await exit_code(programs.script(IMPORTS, "repair_mail(client)")) == 0
    async with asyncio.timeout(PATIENCE):
        for n in range(0, 2000, 10):
            while await admin.job("mail", f"mail-{n}").state("app") != "completed":
                await asyncio.sleep(0.05)
    assert sorted(runner.lines()) == sorted(f"mail to {n}@example.com: Hello" for n in range(0, 2000, 10))
    assert await count() == await count(error="no such address") == 1800
    runner.process.terminate()
    assert await exit_code(runner) == 0

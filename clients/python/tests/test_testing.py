"""The helpers for an application's own tests."""

import socket
from decimal import Decimal

import pytest
from conftest import exit_code

from queen_client import Client, Message
from queen_client.testing import make_job, running_broker, writes_of


def test_a_job_without_a_broker():
    job = make_job({"total": Decimal("1.50"), "items": (1, 2)}, partition="p", attempt=2, headers={"type": "card"})
    assert (job.data, job.partition, job.attempt) == ({"total": "1.50", "items": [1, 2]}, "p", 2)
    assert job.headers == {"type": "card"}
    job.raise_if_cancelled()
    job.push("receipts", job.data["total"], partition="p")
    job.incr("shop", "orders", ttl=None)
    job.push_later("reminders", 1, delay=2)
    writes = writes_of(job)
    assert writes.pushes == [Message("receipts", "1.50", "p", {})]
    assert [(it["op"], it["key"]) for it in writes.keys] == [("incr", "orders")]
    assert [(it["queue"], it["delayMs"]) for it in writes.timers] == [("reminders", 2000)]


@pytest.mark.parametrize("settings", [{}, {"QUEEN_LOG_JSON": "true"}, {"RUST_LOG": "error"}], ids=str)
def test_a_broker_runs_until_the_block_ends(monkeypatch, settings):
    monkeypatch.setenv("JWT_ENABLED", "true")
    with running_broker(**settings) as url, Client(url) as client:
        assert client.push("orders", 1).offset == 0
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection(("127.0.0.1", int(url.rpartition(":")[2])))


def test_a_broker_that_cannot_start():
    with pytest.raises(FileNotFoundError, match="QUEEN_BIN"), running_broker("no-such-program"):
        pytest.fail("the block was entered")
    with pytest.raises(RuntimeError, match="QUEEN_MAX_BODY_BYTES"), running_broker(QUEEN_MAX_BODY_BYTES="many"):
        pytest.fail("the block was entered")


def test_the_order_in_which_the_program_is_found(monkeypatch, tmp_path):
    def program(place):
        path = tmp_path / place / "queen"
        path.parent.mkdir()
        path.write_text(f"#!/bin/sh\necho from the {place}\n")
        path.chmod(0o755)
        return str(path)

    def expect(text, binary=None):
        with pytest.raises((RuntimeError, FileNotFoundError), match=text), running_broker(binary):
            pytest.fail("the block was entered")

    monkeypatch.delenv("QUEEN_BIN", raising=False)
    monkeypatch.setenv("PATH", str(tmp_path / "path"))
    expect("cannot find the broker 'queen'")
    info = tmp_path / "packages/queen_broker-1.0.dist-info"
    info.mkdir(parents=True)
    (info / "RECORD").write_text("../wheel/queen,,\n")
    monkeypatch.syspath_prepend(info.parent)
    program("wheel")
    expect("from the wheel")
    program("path")
    expect("from the path")
    monkeypatch.setenv("QUEEN_BIN", program("variable"))
    expect("from the variable")
    expect("from the argument", program("argument"))
    monkeypatch.setenv("QUEEN_BIN", "mistyped")
    expect("cannot find the broker 'mistyped'")


@pytest.mark.anyio
async def test_the_fixture_gives_each_test_an_empty_broker(programs):
    tests = """
        import pytest
        from queen_client import Client

        @pytest.mark.parametrize("n", range(2))
        def test_push(queen_url, n):
            with Client(queen_url) as client:
                assert client.push("orders", n).offset == 0
    """
    programs.write("test_app.py", tests)
    plugin = ["-p", "queen_client.pytest_plugin"]
    program = programs.start("-m", "pytest", "-q", *plugin, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    assert await exit_code(program) == 0
    assert program.lines()[-1].startswith("2 passed")

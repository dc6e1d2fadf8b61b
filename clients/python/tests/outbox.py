"""The outbox example, also behind PgBouncer. The slow tier starts PostgreSQL, and names this file to pytest."""

import asyncio
import ctypes
import json
import os
import random
import signal
import socket
import struct
import subprocess
import sys
import tempfile
from collections import defaultdict
from contextlib import asynccontextmanager
from pathlib import Path

import psycopg
import pytest
from conftest import PATIENCE, Gate, until
from psycopg.conninfo import make_conninfo
from psycopg.types.json import Jsonb

pytestmark = pytest.mark.anyio

ROOT = Path(__file__).parents[1]
EXAMPLE = ROOT / "examples/outbox"
SCHEMA = EXAMPLE / "schema.sql"
# An unchanged copy of the schema of that release.
PREVIOUS_SCHEMA = ROOT / "tests/outbox-0.7.0.sql"
POOLER_SETTINGS = """
[databases]
* = host={server.host} user={server.user}
[pgbouncer]
unix_socket_dir = {home}
auth_type = any
pool_mode = transaction
default_pool_size = 1
"""


class Rig:
    def __init__(self, dsn, client, queue, schema):
        self.dsn, self.client, self.queue = dsn, client, queue
        self.database = psycopg.connect(dsn, autocommit=True)
        self.database.execute(schema.read_text())
        self.relays = []

    def insert(self, connection, key, payload):
        query = "INSERT INTO outbox (queue, key, payload) VALUES (%s, %s, %s)"
        connection.execute(query, [self.queue, key, Jsonb(payload)])

    def value(self, query):
        return self.database.execute(query).fetchone()[0]

    def start(self, url, stderr=None, dsn=None):
        environment = {**os.environ, "DATABASE_URL": dsn or self.dsn, "QUEEN_URL": url, "PYTHONPATH": str(ROOT / "src")}
        environment.pop("QUEEN_TOKEN", None)
        self.relays.append(subprocess.Popen([sys.executable, EXAMPLE / "relay.py"], env=environment, stderr=stderr))
        return self.relays[-1]

    async def drained(self):
        await until(lambda: self.value("SELECT count(*) FROM outbox") == 0)

    async def arrived(self):
        """The payloads of each key, in the order of its partition."""
        keys, offset = defaultdict(list), 0
        while page := (
            await self.client.request("GET", "/api/v1/messages", query={"queue": self.queue, "offset": offset})
        )["messages"]:
            offset += len(page)
            for message in page:
                keys[message["partition"]].append((message["offset"], message["data"]))
        return {key: [data for _, data in sorted(messages)] for key, messages in keys.items()}


def kill(relay):
    assert relay.poll() is None, "the relay has ended by itself"
    relay.kill()
    relay.wait()


@pytest.fixture
def schema():
    return SCHEMA


@pytest.fixture
async def rig(client, queue, schema):
    name = queue.replace("-", "_")
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as server:
        server.execute(f"CREATE DATABASE {name}")
    # Any outage is longer than this window.
    await client.configure(queue, {"dedupWindowSeconds": 0})
    rig = Rig(make_conninfo(os.environ["DATABASE_URL"], dbname=name), client, queue, schema)
    yield rig
    for relay in rig.relays:
        relay.kill()
        relay.wait()
    rig.database.close()


@pytest.fixture
async def pooled(rig):
    """The address of a PgBouncer in transaction mode, whose clients all share one session."""

    def is_listening():
        assert pooler.poll() is None
        return (Path(home) / ".s.PGSQL.6432").exists()

    server = rig.database.info
    with tempfile.TemporaryDirectory() as home:
        # PgBouncer refuses to run as root, and only the server's own user can open the server's socket.
        owner = os.stat(server.host)
        os.chown(home, owner.st_uid, -1)
        settings = Path(home) / "pgbouncer.ini"
        settings.write_text(POOLER_SETTINGS.format(server=server, home=home))
        with subprocess.Popen([os.environ["PGBOUNCER_BIN"], settings], user=owner.st_uid) as pooler:
            try:
                await until(is_listening)
                yield make_conninfo(rig.dsn, host=home, port=6432)
            finally:
                pooler.kill()


@asynccontextmanager
async def dumping(rig):
    """Runs a pg_dump that holds its locks until the block ends, because nothing reads its output."""
    rig.database.execute("CREATE TABLE filler AS SELECT repeat('x', 1000) FROM generate_series(1, 5000)")
    copying = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'pg_dump' AND query LIKE 'COPY %filler%'"
    with subprocess.Popen([os.environ["PG_DUMP_BIN"], rig.dsn], stdout=subprocess.PIPE) as dump:
        try:
            await until(lambda: rig.value(copying))
            yield
        finally:
            dump.communicate()
    assert dump.returncode == 0


@asynccontextmanager
async def blocked_commit(rig, connection):
    """Commits in a thread, and enters when the commit waits for a key's lock."""
    commit = asyncio.create_task(asyncio.to_thread(connection.commit))
    await until(lambda: rig.value("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"))
    yield
    await commit


@asynccontextmanager
async def read_only(rig):
    """Makes all sessions read-only, also the open ones, except for the test's own."""

    def of_a_new_session():
        with psycopg.connect(rig.dsn) as connection:
            return connection.execute("SHOW transaction_read_only").fetchone()[0]

    async def set_default(value):
        rig.database.execute(f"ALTER SYSTEM SET default_transaction_read_only = {value}")
        rig.database.execute("SELECT pg_reload_conf()")
        await until(lambda: of_a_new_session() == value)

    rig.database.execute("SET default_transaction_read_only = off")
    try:
        await set_default("on")
        yield
    finally:
        await set_default("off")


@pytest.mark.parametrize("is_relay_running", [True, False])
async def test_rows_that_commit_out_of_id_order(rig, url, is_relay_running):
    if is_relay_running:
        rig.start(url)
    with psycopg.connect(rig.dsn) as slow, psycopg.connect(rig.dsn) as aborted:
        rig.insert(slow, "a", "first id")
        rig.insert(slow, "a", "second id")
        rig.insert(aborted, "a", "a gap")
        aborted.rollback()
        rig.insert(rig.database, "a", "last id")
        if is_relay_running:
            await rig.drained()
            assert await rig.arrived() == {"a": ["last id"]}
    if not is_relay_running:
        rig.start(url)
    await rig.drained()
    assert await rig.arrived() == {"a": ["last id", "first id", "second id"]}


async def test_a_commit_waits_for_one_that_has_numbered_its_key(rig, url):
    rig.start(url)
    with psycopg.connect(rig.dsn) as second, psycopg.connect(rig.dsn) as first:
        rig.insert(second, "a", 2)
        rig.insert(first, "a", 1)
        first.execute("SET CONSTRAINTS ALL IMMEDIATE")
        async with blocked_commit(rig, second):
            rig.insert(rig.database, "b", 3)
            await rig.drained()
            assert await rig.arrived() == {"b": [3]}
            first.commit()
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2], "b": [3]}


@pytest.mark.parametrize("is_stored", [False, True])
async def test_a_relay_that_is_killed_in_a_commit(rig, proxy, url, is_stored):
    reached = asyncio.Event()

    async def hang(seen, forward):
        if is_stored:
            await forward()
        reached.set()
        await asyncio.Event().wait()

    proxy.once("transaction", hang)
    with psycopg.connect(rig.dsn) as slow:
        rig.insert(slow, "a", 2)
        rig.insert(rig.database, "a", 1)
        relay = rig.start(proxy.url)
        await until(reached.is_set)
        kill(relay)
    rig.start(url)
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2]}


async def test_a_stalled_relay_neither_blocks_nor_repeats(rig, proxy, url):
    proxy.once("transaction", gate := Gate())
    rig.insert(rig.database, "a", 1)
    rig.start(proxy.url)
    await until(gate.reached.is_set)
    other = rig.start(url)
    await rig.drained()
    rig.insert(rig.database, "a", 2)
    await rig.drained()
    kill(other)
    gate.open.set()
    rig.insert(rig.database, "a", 3)
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2, 3]}


async def test_two_relays_that_are_killed_paused_and_disconnected_under_load(rig, url):
    keys, expected, is_writing = ["a", "b", "c", "d"], defaultdict(list), True
    committing = asyncio.Lock()

    async def write(writer):
        with psycopg.connect(rig.dsn) as connection:
            number = 0
            while is_writing:
                number += 1
                rows = [(key, f"{writer}-{number}") for key in random.sample(keys, 2)]
                for key, payload in rows:
                    rig.insert(connection, key, payload)
                await asyncio.sleep(random.uniform(0, 0.1))
                if number % 7 == 0:
                    connection.rollback()
                    continue
                # One commit at a time, so that the test knows their order.
                async with committing:
                    await asyncio.to_thread(connection.commit)
                    for key, payload in rows:
                        expected[key].append(payload)

    writers = asyncio.gather(*(write(writer) for writer in range(4)))
    relays = [rig.start(url), rig.start(url)]
    try:
        for fault in range(18):
            batch = rig.value("SELECT batch FROM outbox_state")
            await until(lambda batch=batch: rig.value("SELECT batch FROM outbox_state") > batch + 3)
            await asyncio.sleep(random.uniform(0, 0.05))
            relays.reverse()
            if fault % 3 == 0:
                kill(relays[0])
                relays[0] = rig.start(url)
            elif fault % 3 == 1:
                relays[0].send_signal(signal.SIGSTOP)
                await until(lambda batch=batch: rig.value("SELECT batch FROM outbox_state") > batch + 8)
                relays[0].send_signal(signal.SIGCONT)
            else:
                sessions = "pg_stat_activity WHERE application_name = 'outbox relay'"
                rig.database.execute(f"SELECT pg_terminate_backend(pid) FROM {sessions}")
    finally:
        is_writing = False
        await writers
    await rig.drained()
    assert await rig.arrived() == expected
    assert [relay.poll() for relay in relays] == [None, None]


async def test_a_backlog_is_sent_in_bounded_batches(rig, url):
    with psycopg.connect(rig.dsn) as connection:
        for n in range(1100):
            rig.insert(connection, f"k{n % 300}", n)
        for n in range(3):
            rig.insert(connection, "large", str(n) * 1_048_000)
    rig.start(url)
    await rig.drained()
    expected = {f"k{key}": list(range(key, 1100, 300)) for key in range(300)}
    assert await rig.arrived() == expected | {"large": [str(n) * 1_048_000 for n in range(3)]}
    assert rig.value("SELECT batch FROM outbox_state") >= 4


@pytest.mark.parametrize("lost_by", ["database", "broker"])
async def test_lost_writes_stop_the_relay_until_the_outbox_is_reset(rig, client, url, lost_by):
    relay = rig.start(url)
    rig.insert(rig.database, "a", 1)
    await rig.drained()
    kill(relay)
    if lost_by == "database":
        rig.database.execute("UPDATE outbox_state SET batch = 0, token = ''")
    else:
        await client.kv.delete("outbox", rig.value("SELECT name FROM outbox_state"))
    rig.insert(rig.database, "a", 2)
    assert await asyncio.to_thread(rig.start(url).wait, PATIENCE) == 1
    assert await rig.arrived() == {"a": [1]}

    guide = (ROOT / "../../docs/outbox.md").read_text()
    rig.database.execute(guide.split("## After a restore")[1].split("```sql")[1].split("```")[0])
    rig.start(url)
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2]}


async def test_the_table_refuses_what_the_broker_would(rig, url):
    def nested(depth):
        return [nested(depth - 1)] if depth else 1

    for key, payload in [("", 1), ("k" * 400, 1), ("a", "x" * (1 << 20)), ("a", nested(100))]:
        with pytest.raises(psycopg.errors.CheckViolation):
            rig.insert(rig.database, key, payload)
    longest = "k" * (400 - len(rig.queue))
    rig.insert(rig.database, longest, nested(99))
    rig.start(url)
    await rig.drained()
    assert await rig.arrived() == {longest: [nested(99)]}


async def test_a_large_commit_after_a_vacuum_reads_each_row_a_few_times(rig):
    rows, insert = 3000, "INSERT INTO outbox (queue, key, payload) SELECT 'q', n, '1' FROM generate_series(1, %s) n"
    rig.database.execute("VACUUM ANALYZE outbox")
    with psycopg.connect(rig.dsn) as connection:
        # A session keeps the plans that it has made for the small table.
        for _ in range(10):
            connection.execute(insert, [1])
            connection.commit()
        connection.execute(insert, [rows])
        connection.execute("SET CONSTRAINTS ALL IMMEDIATE")
        query = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'outbox'"
        [(read,)] = connection.execute(query)
    assert rows <= read <= 10 * rows
    assert rig.value("SELECT count(position) FROM outbox") == rows + 10


async def test_a_full_key_keeps_its_rows_and_lets_others_pass(rig, client, url):
    limits = f"/api/v1/limits/{rig.queue}"
    await client.request("PUT", limits, json={"perKey": {"maxBacklog": 10}})
    with psycopg.connect(rig.dsn) as connection:
        # The full key has more rows than a batch, with those of others among and behind them.
        for n in range(600):
            rig.insert(connection, "full", n)
            if n % 100 == 99:
                rig.insert(connection, f"k{n}", n)
    relays = [rig.start(url), rig.start(url)]
    await until(lambda: rig.value("SELECT count(*) FROM outbox") == 590)
    others = {f"k{n}": [n] for n in range(99, 600, 100)}
    assert await rig.arrived() == others | {"full": list(range(10))}
    await client.request("DELETE", limits)
    await rig.drained()
    assert await rig.arrived() == others | {"full": list(range(600))}
    assert [relay.poll() for relay in relays] == [None, None]


async def test_a_relay_that_is_killed_after_sending_part_of_a_batch(rig, client, proxy, url):
    reached = asyncio.Event()

    async def hang_after_a_commit(seen, forward):
        response = await forward()
        if seen.path.endswith("/transaction") and response.json()["success"]:
            reached.set()
            await asyncio.Event().wait()
        return response

    limits, proxy.hook = f"/api/v1/limits/{rig.queue}", hang_after_a_commit
    await client.request("PUT", limits, json={"perKey": {"maxBacklog": 1}})
    for key, payload in [("a", 1), ("a", 2), ("b", 3)]:
        rig.insert(rig.database, key, payload)
    relay = rig.start(proxy.url)
    await until(reached.is_set)
    kill(relay)
    await client.request("DELETE", limits)
    rig.start(url)
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2], "b": [3]}


async def test_a_row_with_a_kind_is_a_job_in_the_order_of_its_key(rig, client, url):
    insert = "INSERT INTO outbox (queue, key, kind, payload) VALUES (%s, 'acme/ada', %s, %s)"
    for n, kind in enumerate(["bill", None, "ship"]):
        rig.database.execute(insert, [rig.queue, kind, Jsonb(n)])
    rig.database.execute(insert, [f"{rig.queue}-new", "bill", Jsonb(3)])
    with pytest.raises(psycopg.errors.CheckViolation):
        rig.database.execute(insert, [rig.queue, "", Jsonb(4)])
    rig.start(url)
    await rig.drained()
    assert await rig.arrived() == {"acme/ada": [0, 1, 2]}
    messages = (await client.request("GET", "/api/v1/messages", query={"queue": rig.queue}))["messages"]
    assert {it["data"]: it["headers"].get("kind") for it in messages} == {0: "bill", 1: None, 2: "ship"}
    created = await client.request("POST", "/api/v1/configure", json={"queue": f"{rig.queue}-new", "options": {}})
    assert created["options"]["unorderedSpread"]


async def test_a_job_whose_key_asks_for_no_order_is_sent(rig, url):
    insert = "INSERT INTO outbox (queue, key, kind, payload) VALUES (%s, %s, 'bill', '1')"
    for key in ["spread-3", "acme/spread-3"]:
        rig.database.execute(insert, [rig.queue, key])
    rig.start(url)
    await rig.drained()
    assert sorted(await rig.arrived()) == ["acme/spread-normal-bill", "spread-normal-bill"]


async def test_numbers_keep_their_digits(rig, proxy):
    insert = "INSERT INTO outbox (queue, key, payload) VALUES (%s, 'a', %s)"
    rig.database.execute(insert, [rig.queue, '{"n": 1e4300, "price": 0.10000000000000000001}'])
    rig.start(proxy.url)
    await rig.drained()
    [sent] = proxy.requests("transaction")
    assert b'"n": 1' + b"0" * 4300 + b', "price": 0.10000000000000000001' in sent.body


async def test_a_refused_row_stays_and_holds_back_only_its_key(rig, url):
    rig.database.execute("ALTER TABLE outbox DROP CONSTRAINT payload_depth")
    deep = json.loads("[" * 200 + "]" * 200)
    for key, payload in [("a", 1), ("a", deep), ("a", 2), ("b", 3)]:
        rig.insert(rig.database, key, payload)
    relay = rig.start(url)
    await until(lambda: rig.value("SELECT count(*) FROM outbox") == 2 or relay.poll() is not None)
    assert await rig.arrived() == {"a": [1], "b": [3]}
    rig.database.execute("DELETE FROM outbox WHERE jsonb_typeof(payload) = 'array'")
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2], "b": [3]}


async def test_rows_are_sent_beside_a_publication_of_all_tables(rig, url):
    rig.database.execute("CREATE PUBLICATION everything FOR ALL TABLES")
    # PostgreSQL checks the replica identity even if no row matches.
    for (table,) in rig.database.execute("SELECT tablename FROM pg_publication_tables").fetchall():
        rig.database.execute(f"DELETE FROM {table} WHERE false")
    rig.insert(rig.database, "a", 1)
    rig.start(url)
    await rig.drained()
    assert await rig.arrived() == {"a": [1]}


@pytest.mark.parametrize("schema", [PREVIOUS_SCHEMA, SCHEMA], ids=["previous", "current"])
async def test_running_the_schema_again_upgrades_it_and_keeps_its_state(rig, url):
    rig.insert(rig.database, "a", 1)
    rig.database.execute("SELECT outbox_claim()")
    rig.insert(rig.database, "a", 2)
    rig.database.execute("CREATE PUBLICATION everything FOR ALL TABLES")
    state = "SELECT array_agg(outbox_state::text) FROM outbox_state"
    indexes = "SELECT array_agg(indexdef ORDER BY indexdef) FROM pg_indexes WHERE tablename LIKE 'outbox%'"
    before = rig.value(state), rig.value(indexes)
    with psycopg.connect(rig.dsn) as application:
        # While the upgrade waits for an open transaction, other inserts must pass.
        rig.insert(application, "a", 3)
        upgrade = asyncio.create_task(asyncio.to_thread(rig.database.execute, SCHEMA.read_text()))
        with psycopg.connect(rig.dsn, autocommit=True) as other:
            pauses = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
            await until(lambda: upgrade.done() or other.execute(pauses).fetchone()[0])
            other.execute("SET lock_timeout = '5s'")
            rig.insert(other, "b", 4)
    await upgrade
    assert (rig.value(state), rig.value(indexes)) == before
    rig.start(url)
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2, 3], "b": [4]}


@pytest.mark.parametrize(("schema", "is_installed"), [(PREVIOUS_SCHEMA, True), (SCHEMA, True), (SCHEMA, False)])
@pytest.mark.parametrize("scope", ["SESSION", "LOCAL"])
async def test_the_schema_keeps_the_settings_of_a_migration(rig, is_installed, scope):
    settings = "SELECT name, setting FROM pg_settings WHERE name NOT LIKE 'plpgsql.%'"
    if not is_installed:
        rig.database.execute("DROP SCHEMA public CASCADE; CREATE SCHEMA public")
    with psycopg.connect(rig.dsn) as migration:
        migration.execute(f"SET {scope} lock_timeout = '7s'")
        before = dict(migration.execute(settings))
        migration.execute(SCHEMA.read_text())
        assert dict(migration.execute(settings)) == before
        migration.commit()
        assert migration.execute("SHOW lock_timeout").fetchone() == ("7s" if scope == "SESSION" else "0",)


async def test_a_schema_that_is_up_to_date_takes_no_lock_during_a_dump(rig, url):
    rig.start(url)
    async with dumping(rig):
        with psycopg.connect(rig.dsn) as migration:
            migration.execute("SET statement_timeout = '20s'")
            migration.execute(SCHEMA.read_text())
            locks = "SELECT mode FROM pg_locks WHERE pid = pg_backend_pid() AND relation::regclass::text LIKE 'outbox%'"
            assert migration.execute(locks).fetchall() == []
            rig.insert(rig.database, "a", 1)
            await rig.drained()
    assert await rig.arrived() == {"a": [1]}


@pytest.mark.parametrize("schema", [PREVIOUS_SCHEMA])
async def test_an_upgrade_that_waits_for_a_dump_lets_a_relay_claim_rows(rig):
    rig.database.execute("SET lock_timeout = '20s'")
    with psycopg.connect(rig.dsn) as migration:
        async with dumping(rig):
            upgrade = asyncio.create_task(asyncio.to_thread(migration.execute, SCHEMA.read_text()))
            waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event IN ('PgSleep', 'relation')"
            await until(lambda: rig.value(waiting))
            rig.insert(rig.database, "a", 1)
            assert rig.value("SELECT batch FROM outbox_claim()") == 1
        await upgrade
    assert rig.value("SELECT relreplident FROM pg_class WHERE relname = 'outbox_state'") == "f"
    assert rig.value("SELECT kind FROM outbox") is None


async def test_a_relay_behind_pgbouncer_leaves_nothing_in_the_session(rig, url, pooled):
    defaults = {"default_transaction_isolation": "serializable", "synchronous_commit": "off"}
    for name, value in defaults.items():
        rig.database.execute(f"ALTER DATABASE {rig.database.info.dbname} SET {name} = {value}")
    rig.database.execute("""
        CREATE TABLE claims (isolation text, synchronous_commit text);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            INSERT INTO claims VALUES (current_setting('transaction_isolation'), current_setting('synchronous_commit'));
            RETURN NULL;
        END $$;
        CREATE TRIGGER note AFTER UPDATE ON outbox_state EXECUTE FUNCTION note()
    """)
    rig.start(url, dsn=pooled)
    with psycopg.connect(pooled, autocommit=True, prepare_threshold=None) as application:
        for n in range(10):
            rig.insert(application, "a", n)
            await rig.drained()
        assert {name: application.execute(f"SHOW {name}").fetchone()[0] for name in defaults} == defaults
        assert application.execute("SELECT name FROM pg_prepared_statements").fetchall() == []
    assert set(rig.database.execute("SELECT * FROM claims")) == {("read committed", "on")}
    assert await rig.arrived() == {"a": list(range(10))}


async def test_two_relays_share_a_session_of_pgbouncer(rig, client, url, pooled):
    # The name of a key that is full is passed to the database, and needs quoting.
    full, limits = "it's \\ 100%s", f"/api/v1/limits/{rig.queue}"
    await client.request("PUT", limits, json={"perKey": {"maxBacklog": 1}})
    relays = [rig.start(url, dsn=pooled), rig.start(url, dsn=pooled)]
    rig.insert(rig.database, full, 1)
    rig.insert(rig.database, full, 2)
    for n in range(20):
        rig.insert(rig.database, f"k{n}", n)
        await until(lambda: rig.value("SELECT count(*) FROM outbox") == 1)
    await client.request("DELETE", limits)
    await rig.drained()
    assert await rig.arrived() == {full: [1, 2]} | {f"k{n}": [n] for n in range(20)}
    assert [relay.poll() for relay in relays] == [None, None]


@pytest.mark.parametrize("moment", ["before its start", "while it is idle", "between its send and its delete"])
async def test_a_relay_waits_while_the_database_is_read_only(rig, proxy, tmp_path, moment):
    log, gate = tmp_path / "relay.log", Gate()

    def start():
        with log.open("w") as stderr:
            return rig.start(proxy.url, stderr)

    rig.insert(rig.database, "a", 1)
    if moment == "while it is idle":
        relay = start()
        await rig.drained()
    elif moment == "between its send and its delete":
        proxy.once("transaction", gate)
        relay = start()
        await until(gate.reached.is_set)
    async with read_only(rig):
        gate.open.set()
        if moment == "before its start":
            relay = start()
        # An idle relay must leave too: after a failover, new rows appear only on another server.
        await until(lambda: log.read_text().count("starting again") >= 2 or relay.poll() is not None)
        assert relay.poll() is None, log.read_text()
        assert "read-only" in log.read_text()
        rig.insert(rig.database, "a", 2)
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2]}


def silence(connection):
    """Makes the kernel drop every packet for a socket, as if its host were gone."""
    so_attach_filter, drop_all = 26, ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0))
    connection.setsockopt(socket.SOL_SOCKET, so_attach_filter, struct.pack("HP", 1, ctypes.addressof(drop_all)))


@pytest.mark.parametrize("is_open", [False, True])
async def test_a_relay_leaves_a_silent_host_for_the_next(rig, url, tmp_path, is_open):
    directory, writers = rig.database.info.host, []

    async def copy(reader, writer):
        while data := await reader.read(1 << 16):
            writer.write(data)

    async def forward(reader, writer):
        server_reader, server_writer = await asyncio.open_unix_connection(f"{directory}/.s.PGSQL.5432")
        writers.extend([writer, server_writer])
        await asyncio.gather(copy(reader, server_writer), copy(server_reader, writer), return_exceptions=True)

    first, log = await asyncio.start_server(forward, "127.0.0.1", 0), tmp_path / "relay.log"
    dsn = make_conninfo(rig.dsn, host=f"127.0.0.1,{directory}", port=f"{first.sockets[0].getsockname()[1]},5432")
    if not is_open:
        silence(first.sockets[0])
    with log.open("w") as stderr:
        rig.start(url, stderr, dsn)
    rig.insert(rig.database, "a", 1)
    await rig.drained()
    assert bool(writers) == is_open
    if is_open:
        silence(first.sockets[0])
        silence(writers[0].get_extra_info("socket"))
    rig.insert(rig.database, "a", 2)
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2]}
    assert directory in log.read_text()
    for closable in [first, *writers]:
        closable.close()


@pytest.mark.parametrize("moment", ["before its start", "before schema.sql", "while it runs"])
async def test_a_relay_starts_a_new_outbox_in_a_schema_without_rows(rig, url, moment):
    first = rig.start(url)
    rig.insert(rig.database, "a", 1)
    await rig.drained()
    if moment != "while it runs":
        kill(first)
    rig.database.execute("DELETE FROM outbox_state")
    if moment == "before schema.sql":
        rig.database.execute(SCHEMA.read_text())
    if moment != "while it runs":
        rig.start(url)
    rig.insert(rig.database, "a", 2)
    await rig.drained()
    assert await rig.arrived() == {"a": [1, 2]}


async def test_a_relay_does_not_start_anew_with_claimed_rows(rig, url, tmp_path):
    rig.insert(rig.database, "a", 1)
    rig.database.execute("SELECT outbox_claim(); DELETE FROM outbox_state")
    with (tmp_path / "relay.log").open("w") as stderr:
        assert await asyncio.to_thread(rig.start(url, stderr).wait, PATIENCE) == 1
    assert "After a restore" in (tmp_path / "relay.log").read_text()

"""Django, gunicorn, gevent and asyncpg. The slow tier starts PostgreSQL, and names this file to pytest."""

import asyncio
import os
import re
from uuid import UUID

import asyncpg
import httpx
import psycopg
import pytest
from conftest import PATIENCE, exit_code, stored, until, working
from psycopg.conninfo import conninfo_to_dict

from queen_client import JobKind

pytestmark = pytest.mark.anyio

DJANGO = """
    import asyncio, json, logging, os, threading
    import django
    from django.conf import settings
    from psycopg.conninfo import conninfo_to_dict
    from queen_client import AsyncClient, Client, Retry

    url, queue = os.environ["QUEEN_URL"], os.environ["QUEUE"]
    server = conninfo_to_dict(os.environ["DATABASE_URL"])
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": server.pop("dbname")}
    database["OPTIONS"] = server | {"application_name": queue}
    database["CONN_MAX_AGE"] = json.loads(os.environ.get("CONN_MAX_AGE", "0"))
    logging.basicConfig()
    settings.configure(DATABASES={"default": database}, ROOT_URLCONF=__name__, SECRET_KEY="test", ALLOWED_HOSTS=["*"])
    django.setup()
    from django.db import OperationalError, models

    class Row(models.Model):
        n = models.IntegerField()

        class Meta:
            app_label, db_table = "shop", queue
"""
SITE = """
    from django.core.wsgi import get_wsgi_application
    from django.http import HttpResponse
    from django.urls import path

    client = Client(url, deadline=20)
    client.configure(queue)

    def order(request, n):
        client.push(queue, n, partition="pushed")
        Row.objects.create(n=n)
        client.submit(queue, n, partition="submitted")
        return HttpResponse()

    urlpatterns = [path("<int:n>", order)]
    application = get_wsgi_application()
"""
WORKERS = {
    "threads": """
        barrier = threading.Barrier(8)

        def handle(job):
            Row.objects.create(n=job.data)
            if job.data < 0:
                barrier.wait()

        Client(url).worker(queue, "g", handle, concurrency=8).run()
    """,
    "async": """
        async def handle(job):
            await Row.objects.acreate(n=job.data)

        asyncio.run(AsyncClient(url).worker(queue, "g", handle, concurrency=8).run())
    """,
    "async with Retry": """
        async def handle(job):
            try:
                await Row.objects.acreate(n=job.data)
            except OperationalError:
                raise Retry(0)

        asyncio.run(AsyncClient(url).worker(queue, "g", handle, concurrency=8).run())
    """,
}


class Table:
    def __init__(self, database, name):
        self.database, self.name = database, name
        database.execute(f'CREATE TABLE "{name}" (id serial PRIMARY KEY, n integer)')

    def rows(self):
        return [n for (n,) in self.database.execute(f'SELECT n FROM "{self.name}" ORDER BY n')]

    def connections(self):
        query = "SELECT pid FROM pg_stat_activity WHERE application_name = %s"
        return [pid for (pid,) in self.database.execute(query, [self.name])]


@pytest.fixture
def table(queue):
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as database:
        yield Table(database, queue)


@pytest.mark.parametrize("options", ["-k gevent", "-k gevent --preload", "-k gthread --threads 4 --preload"])
async def test_django_under_gunicorn(programs, admin, queue, table, options):
    programs.write("shop.py", DJANGO, SITE)
    if options == "-k gevent --preload":
        # Django itself must be imported after the patch.
        programs.write("gunicorn.conf.py", "import gevent.monkey; gevent.monkey.patch_all()")
    arguments = ["-m", "gunicorn", "--bind", "127.0.0.1:0", "--workers", "2", *options.split(), "shop"]
    server = programs.start(*arguments, HOME=str(programs.directory))
    await until(lambda: "Booting worker" in server.errors())
    site = re.search(r"Listening at: (\S+)", server.errors())[1]
    async with httpx.AsyncClient(base_url=site, timeout=PATIENCE, verify=False) as browser:
        responses = await asyncio.gather(*(browser.get(f"/{n}") for n in range(40)))
    server.process.terminate()
    assert [response.status_code for response in responses] == [200] * 40
    assert await exit_code(server) == 0
    assert table.rows() == list(range(40))
    partitions = {name: sorted(payloads) for name, payloads in (await stored(admin, queue)).items()}
    assert partitions == {"pushed": list(range(40)), "submitted": list(range(40))}


@pytest.mark.parametrize("before", ["", "client.push(queue + '-early', 0)"], ids=["imported", "used"])
async def test_gevent_patches_after_the_client_exists(programs, admin, queue, before):
    source = f"""
        import os
        from queen_client import Client
        queue = os.environ["QUEUE"]
        client = Client(os.environ["QUEEN_URL"])
        {before}
        import gevent.monkey
        gevent.monkey.patch_all()
        gevent.joinall([gevent.spawn(client.push, queue, n, partition="pushed") for n in range(50)], raise_error=True)
        for n in range(50):
            client.submit(queue, n, partition="submitted")
    """
    assert await exit_code(programs.script(source)) == 0
    assert await stored(admin, queue) == {"pushed": list(range(50)), "submitted": list(range(50))}


async def test_a_django_worker_under_gevent_in_the_runner(programs, admin, queue, table):
    worker = """
        barrier = threading.Barrier(20)

        def handle(job):
            barrier.wait()
            Row.objects.create(n=job.data)

        worker = Client(url).worker(queue, "g", handle, concurrency=20, time_limit=600)
    """
    programs.write("app.py", "import gevent.monkey; gevent.monkey.patch_all()", DJANGO, worker)
    await asyncio.gather(*(admin.push(queue, n, partition=f"p{n}") for n in range(20)))
    runner = programs.start("-m", "queen_client", "app:worker")
    await until(lambda: table.rows() == list(range(20)))
    runner.process.terminate()
    assert await exit_code(runner) == 0
    assert "Traceback" not in runner.errors()


@pytest.mark.parametrize("worker", WORKERS)
async def test_the_database_drops_the_connections_of_a_django_worker(programs, admin, queue, table, worker):
    async def push(numbers, partitions):
        await asyncio.gather(*(admin.push(queue, n, partition=f"p{n % partitions}") for n in numbers))

    # One lost connection may cost a job one attempt, however many threads had a connection.
    await admin.configure(queue, {"retryLimit": 1})
    await push(range(-8, 0), 8)
    program = programs.script(DJANGO, WORKERS[worker], CONN_MAX_AGE="null")
    await until(lambda: len(table.rows()) == 8)
    assert len(table.connections()) == (8 if worker == "threads" else 1)
    for pid in table.connections():
        table.database.execute("SELECT pg_terminate_backend(%s)", [pid])
    await until(lambda: not table.connections())
    await push(range(20), 4)
    async with asyncio.timeout(PATIENCE):
        while len(table.rows()) + len(await admin.dead_letters.list(queue)) < 28:
            await asyncio.sleep(0.05)
    assert table.rows() == list(range(-8, 20))
    assert program.errors().count(" failed\n") <= 4


async def test_a_job_closes_its_django_connection_as_a_request_does(programs, admin, queue, table):
    await admin.push(queue, 1)
    program = programs.script(DJANGO, WORKERS["threads"])
    await until(table.rows)
    await until(lambda: not table.connections())
    assert not program.has_ended()


async def test_a_uuid_of_asyncpg_is_a_payload_and_a_result(client, queue):
    server = conninfo_to_dict(os.environ["DATABASE_URL"])
    database = await asyncpg.connect(database=server.pop("dbname"), **server)
    given = await database.fetchval("SELECT gen_random_uuid()")
    await database.close()
    kind = JobKind("pair", UUID, queue=queue, group="g", key=str, result=list[UUID], result_ttl=60)

    async def pair(payload, job):
        return [payload, given]

    job = await client.enqueue(kind, given)
    async with working(client.worker_for([kind.handle(pair)])):
        assert await job.result() == [given, given]

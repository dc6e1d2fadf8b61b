"""A real node, and a proxy before it that records requests and can answer in its place."""

import asyncio
import json
import os
import time
import uuid
from contextlib import asynccontextmanager
from dataclasses import dataclass

import httpx
import pytest
from both import PlainHandlerClient, ThreadedClient
from programs import Programs

from queen_client import AsyncClient, _lease, _pushes, _transport, _worker

PATIENCE = 60


@pytest.fixture(scope="session")
def anyio_backend():
    return "asyncio"


@pytest.fixture(scope="session")
def url():
    """`cargo xtask test` starts the node."""
    return os.environ["QUEEN_URL"]


@pytest.fixture
def queue():
    return f"q-{uuid.uuid4().hex}"


class Clock:
    """The library's monotonic clock, which a test can move forward."""

    ahead = 0

    def advance(self, seconds):
        self.ahead += seconds

    def __call__(self):
        return time.monotonic() + self.ahead


@pytest.fixture
def clock(monkeypatch):
    clock = Clock()
    for module in (_lease, _pushes, _transport, _worker):
        monkeypatch.setattr(module, "monotonic", clock)
    return clock


@dataclass
class Seen:
    path: str
    headers: dict
    body: bytes
    at: float

    @property
    def json(self):
        return json.loads(self.body)


class Proxy:
    """`hook(seen, forward)` returns the response. `forward()` gets the node's, and None closes the connection."""

    def __init__(self, upstream):
        self.upstream = upstream
        self.seen = []
        self.hook = lambda seen, forward: forward()
        self.connections = set()

    def requests(self, path):
        return [seen for seen in self.seen if seen.path.startswith(f"/api/v1/{path}")]

    def once(self, path, hook):
        """Uses `hook` for the next request to `path`."""
        previous, pending = self.hook, [hook]

        def choose(seen, forward):
            is_match = pending and seen.path.startswith(f"/api/v1/{path}")
            return (pending.pop() if is_match else previous)(seen, forward)

        self.hook = choose

    async def serve(self, reader, writer):
        self.connections.add(asyncio.current_task())
        try:
            while True:
                first, *lines = (await reader.readuntil(b"\r\n\r\n")).decode().strip().split("\r\n")
                method, path, _ = first.split(" ")
                headers = {name.lower(): value for name, value in (line.split(": ", 1) for line in lines)}
                body = await reader.readexactly(int(headers.get("content-length", 0)))
                self.seen.append(Seen(path, headers, body, time.monotonic()))

                def forward(method=method, path=path, body=body, headers=headers):
                    names = ("queen-item-errors", "queen-pop-key", "queen-separate-jobs")
                    passed = {name: headers[name] for name in names if name in headers}
                    return self.upstream.request(method, path, content=body, headers=passed)

                response = await self.hook(self.seen[-1], forward)
                if response is None:
                    return
                fields = "".join(f"{name}: {value}\r\n" for name, value in response.headers.multi_items())
                writer.write(f"HTTP/1.1 {response.status_code} X\r\n{fields}\r\n".encode() + response.content)
        except (asyncio.IncompleteReadError, ConnectionError, asyncio.CancelledError):
            return
        finally:
            writer.close()


@pytest.fixture
async def proxy(url):
    async with httpx.AsyncClient(base_url=url, timeout=PATIENCE, verify=False) as upstream:
        proxy = Proxy(upstream)
        server = await asyncio.start_server(proxy.serve, "127.0.0.1", 0)
        proxy.url = f"http://127.0.0.1:{server.sockets[0].getsockname()[1]}"
        yield proxy
        server.close()
        while pending := [connection for connection in proxy.connections if connection.cancel()]:
            await asyncio.wait(pending, timeout=0.1)


@pytest.fixture
async def client(proxy):
    async with AsyncClient(proxy.url, timeout=PATIENCE) as client:
        yield client


@pytest.fixture
async def admin(url):
    """A client that prepares and inspects queues without the proxy."""
    async with AsyncClient(url, timeout=PATIENCE) as client:
        yield client


@pytest.fixture(params=["sync", "async"])
def kind(request):
    return request.param


@pytest.fixture
async def connect(kind, url):
    """Creates clients of each kind in turn. Their calls are awaited, and their handlers are plain functions."""
    clients = []

    def connect(urls=url, token=None, **options):
        clients.append((ThreadedClient if kind == "sync" else PlainHandlerClient)(urls, token, **options))
        return clients[-1]

    yield connect
    for client in clients:
        await asyncio.wait_for(client.close(), PATIENCE)


@pytest.fixture
def programs(tmp_path, url, queue):
    programs = Programs(tmp_path, url, queue)
    yield programs
    programs.end()


def answer(status, body=None, **headers):
    """A hook that responds in the node's place."""

    async def hook(seen, forward):
        content = body if isinstance(body, str) else json.dumps(body)
        return httpx.Response(status, text=content, headers={k.replace("_", "-"): v for k, v in headers.items()})

    return hook


async def drop_response(seen, forward):
    await forward()


class Gate:
    """A hook that holds its request until `open` is set."""

    def __init__(self):
        self.reached, self.open = asyncio.Event(), asyncio.Event()

    async def __call__(self, seen, forward):
        self.reached.set()
        await self.open.wait()
        return await forward()


def logged(caplog):
    """The library's messages, apart from those that a stalled host causes."""
    messages = [record.message for record in caplog.records if record.name == "queen_client"]
    return [it for it in messages if "timed out" not in it and "the broker has not responded" not in it]


async def until(condition):
    async with asyncio.timeout(PATIENCE):
        while not condition():
            await asyncio.sleep(0.01)


async def stored(client, queue):
    """The payloads of each partition, in order."""
    page = await client.request("GET", "/api/v1/messages", query={"queue": queue, "limit": 1000})
    partitions = {}
    for message in sorted(page["messages"], key=lambda message: message["offset"]):
        partitions.setdefault(message["partition"], []).append(message["data"])
    return partitions


async def run(worker):
    await asyncio.wait_for(worker.run(), PATIENCE)


async def consume(client, queue, total, act=lambda job: None, **options):
    """Runs a worker of a client from `connect` until `total` handlers have started, and returns their jobs."""
    jobs = []

    def handle(job):
        jobs.append(job)
        if len(jobs) >= total:
            worker.stop()
        return act(job)

    worker = client.worker(queue, "g", handle, **{"lease": 600} | options)
    await run(worker)
    return jobs


@asynccontextmanager
async def working(worker):
    task = asyncio.create_task(run(worker))
    try:
        yield
    finally:
        worker.stop()
        await task


async def dead_letters(client, queue, total):
    """Waits until the queue has that many."""
    async with asyncio.timeout(PATIENCE):
        while len(letters := await client.dead_letters.list(queue)) < total:
            await asyncio.sleep(0.02)
    return letters


async def exit_code(program):
    await until(program.has_ended)
    return program.process.returncode

"""One node with authentication, and applications on it."""

import os
from contextlib import ExitStack, closing

import pytest
from rig import AUTH, Server, Site

from queen_client.testing import running_broker


@pytest.fixture(scope="session")
def url():
    with running_broker(**AUTH) as url:
        yield url


@pytest.fixture(scope="session", params=["queen", "redis"] if os.environ.get("REDIS_BIN") else ["queen"])
def server(request, tmp_path_factory):
    """Queen, and Redis as the control, for `new_site([server.url])`. A test may stop or freeze it."""
    server = Server(request.param, tmp_path_factory.mktemp(request.param))
    yield server
    server.stop()


@pytest.fixture
def new_site(url, tmp_path):
    with ExitStack() as stack:
        yield lambda urls=(url,), **options: stack.enter_context(closing(Site(tmp_path, urls, **options)))


@pytest.fixture(scope="session")
def shared_site(url, tmp_path_factory):
    backend = f"file://{tmp_path_factory.mktemp('results')}"
    with closing(Site(tmp_path_factory.mktemp("site"), [url], result_backend=backend, worker_lost_wait=0.5)) as site:
        site.worker("-E", concurrency=3, all_queues=True)
        yield site


@pytest.fixture
def site(shared_site):
    """It has a running prefork worker, which the tests share because a start is expensive."""
    shared_site.app.set_current()
    known = len(shared_site.log())
    yield shared_site
    print(shared_site.log()[known:][-6000:])

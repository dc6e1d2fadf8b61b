"""The broker that a module's tests share. In the slow tier, a test that is marked `control` runs against Apache Kafka too."""

import pytest
from control import Apache, connect
from nodes import Node


def pytest_generate_tests(metafunc):
    if metafunc.definition.get_closest_marker("control"):
        metafunc.parametrize("apache", ["queen", pytest.param("apache", marks=pytest.mark.slow)], indirect=True)


@pytest.fixture(scope="session")
def shared_apache(tmp_path_factory):
    with Apache(tmp_path_factory.mktemp("apache")) as started:
        yield started.start()


@pytest.fixture
def apache(request):
    """Apache Kafka if this run of the test is the control, and otherwise None."""
    return request.getfixturevalue("shared_apache") if getattr(request, "param", None) == "apache" else None


@pytest.fixture(scope="module")
def queen(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("broker")) as node:
        yield node.start()


@pytest.fixture
def broker(request, apache):
    return apache or request.getfixturevalue("queen")


@pytest.fixture
def client(broker):
    with connect(broker) as connected:
        yield connected

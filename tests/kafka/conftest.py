"""The node that a module's tests share."""

from collections.abc import Iterator

import pytest
from nodes import Node


@pytest.fixture(scope="module")  # type: ignore[untyped-decorator, unused-ignore]
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    with Node(tmp_path_factory.mktemp("broker")) as node:
        yield node.start()

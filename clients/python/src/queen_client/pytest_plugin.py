"""The fixture `queen_url`. pytest loads this module by itself when the package is installed."""

from collections.abc import Iterator

import pytest

from .testing import running_broker


@pytest.fixture
def queen_url() -> Iterator[str]:
    """The URL of a new, empty broker."""
    with running_broker() as url:
        yield url

"""Fixtures for the published client's own tests: a client of the node that the environment names."""

import os

import pytest_asyncio
from queen import Queen

# Warnings about what the client's tests do on purpose. What the client sends by itself must cause none.
DELIBERATE = (
    "maxSize has no effect",
    "priority has no effect",
    "retries without a delay",
    "is new, and starts on messages",
)


@pytest_asyncio.fixture
async def client():
    """A client of QUEEN_SERVER_URL, closed after the test; QUEEN_TEST_FORMS switches every binary form on."""
    forms = bool(os.environ.get("QUEEN_TEST_FORMS"))
    queen = Queen(
        os.environ["QUEEN_SERVER_URL"],
        binary_push=forms,
        push_compression=forms,
        framed_pop=forms,
    )
    warnings = set()

    async def collect(response):
        warnings.update(response.headers.get_list("queen-warning"))

    queen._http_client._client.event_hooks["response"].append(collect)
    try:
        yield queen
    finally:
        await queen.close()
    assert [text for text in warnings if not any(part in text for part in DELIBERATE)] == []

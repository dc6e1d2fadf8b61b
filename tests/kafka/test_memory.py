"""A produce request that needs more memory than the node may have."""

import pytest
from nodes import Node
from wire import GZIP, Client, batch

MESSAGE_TOO_LARGE = 10


@pytest.mark.parametrize("explicit", [{}, {"QUEEN_KAFKA_MAX_REQUEST_BYTES": "100MiB"}])
def test_a_small_request_that_inflates_beyond_the_memory_is_refused(tmp_path, explicit):
    with Node(tmp_path, QUEEN_MEMORY_LIMIT_BYTES="96MiB", **explicit) as node, Client(node.start().port) as client:
        client.create("topic")
        assert client.produce("topic", batch(*[bytes(500_000)] * 4, attributes=GZIP)) == (0, 0)
        code, _ = client.produce("topic", batch(*[bytes(500_000)] * 62, attributes=GZIP))
        assert (code == MESSAGE_TOO_LARGE) == (not explicit), code

"""Headers between Kafka records and HTTP messages."""

import pytest
from nodes import Node
from wire import Client, Record, batch, one, partitions, records

SENT = (
    (b"Type", b"refund"),
    (b"type", b"repeated"),
    (b"binary", b"\xff"),
    (b"null", None),
    (b"a b", b"invalid name"),
    (b"queen-id", b"reserved"),
    (b"large", b"x" * 200),
    (b"note", "é".encode()),
)


@pytest.fixture
def node(tmp_path):
    with Node(tmp_path, QUEEN_MAX_HEADER_BYTES="100", QUEEN_ENCRYPTION_KEY="ab" * 32) as started:
        yield started.start()


def kafka_headers(client, topic):
    [result] = partitions(client.call("Fetch", topics=one(topic)))
    return [record.headers for record in records(result["records"]).values()]


def http_headers(node, topic):
    status, body = node.http("GET", f"/api/v1/pop/queue/{topic}")
    assert status == 200, body
    return [message.get("headers") for message in body["messages"]]


def test_text_headers_are_copied_and_kafka_consumers_get_the_originals(node):
    with Client(node.port) as client:
        assert client.produce(client.create("t"), batch(b"plain", Record(b"v", headers=SENT))) == (0, 0)
        assert kafka_headers(client, "t") == [(), SENT]
    assert http_headers(node, "t") == [None, {"type": "refund", "note": "é"}]


def test_nothing_is_copied_in_an_encrypted_queue(node):
    with Client(node.port) as client:
        client.create("t")
        assert node.http("POST", "/api/v1/configure", {"queue": "t", "options": {"encryptionEnabled": True}})[0] == 200
        assert client.produce("t", batch(Record(b"v", headers=SENT))) == (0, 0)
        assert kafka_headers(client, "t") == [SENT]
    assert http_headers(node, "t") == [None]


def test_http_headers_reach_kafka_consumers(node):
    envelope = {"k": None, "v": "aGk=", "h": [{"k": "Type", "v": "AAE="}]}
    items = [{"queue": "t", "partition": "0", "payload": it, "headers": {"type": "refund", "a": ""}} for it in (1, envelope)]
    assert node.http("POST", "/api/v1/push", {"items": items})[0] == 201
    with Client(node.port) as client:
        assert kafka_headers(client, "t") == [((b"a", b""), (b"type", b"refund")), ((b"Type", b"\0\1"), (b"a", b""))]

"""Compaction spares the open segment of a topic that a Kafka client has created."""

import pytest
from clients import unique
from nodes import Node, until
from wire import Record, batch

STATES = [b"created", b"paid", b"shipped"]


@pytest.fixture(scope="module")
def queen(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("node"), RETENTION_INTERVAL="20") as started:
        yield started.start()


def write(client, topic, key, *values):
    for value in values:
        assert client.produce(topic, batch(Record(value, key)))[0] == 0


def order(client, configs):
    topic = client.create(unique("orders"), 1, {"cleanup.policy": "compact", **configs})
    write(client, topic, b"order", *STATES)
    return topic


def test_only_a_closed_segment_is_compacted(broker, client):
    spared, by_http = order(client, {}), order(client, {"cleanup.policy": "delete"})
    assert broker.http("POST", "/api/v1/configure", {"queue": by_http, "options": {"compaction": True}})[0] == 200
    late = order(client, {"max.compaction.lag.ms": "300"})
    until(lambda: client.values(by_http) == client.values(late) == [b"shipped"])
    assert client.values(spared) == STATES


@pytest.mark.control
@pytest.mark.parametrize("configs", [{"segment.bytes": str(1 << 20)}, {"segment.ms": "200"}])
def test_later_records_close_a_segment(client, configs):
    topic = order(client, {"min.cleanable.dirty.ratio": "0", **configs})

    def is_compacted():
        filler = Record(bytes(100_000 if "segment.bytes" in configs else 1), b"other", timestamp=next(times))
        assert client.produce(topic, batch(filler))[0] == 0
        return [value for value in client.values(topic) if value in STATES] == [b"shipped"]

    times = iter(range(Record.timestamp, 2 * Record.timestamp, 100))
    until(is_compacted)


def test_a_topic_from_an_earlier_release_keeps_its_timing(broker, client):
    topic = client.create(unique("old"), 1)
    assert broker.http("PUT", f"/api/v1/kv/queen-kafka/qk:topiccfg:{topic}", {"value": {"partitions": 1}, "forever": True})[0] == 200
    client.call("IncrementalAlterConfigs", resources=[{"name": topic, "configs": [{"name": "cleanup.policy", "value": "compact"}]}])
    write(client, topic, b"order", *STATES)
    until(lambda: client.values(topic) == [b"shipped"])

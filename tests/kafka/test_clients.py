"""The main path of each feature, with confluent-kafka. These tests run in the gate."""

import base64
import json

import pytest
from clients import (
    JWT,
    TIMEOUT,
    admin,
    committed,
    consumer,
    create_topic,
    error_code,
    login,
    only,
    producer,
    read_all,
    send,
    take,
    token,
    transactional,
    unique,
    values,
)
from confluent_kafka import (
    TIMESTAMP_CREATE_TIME,
    KafkaError,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import ConfigResource, NewTopic
from nodes import Node, until

# Key, value, headers and timestamp. The long value makes the batch worth compressing.
RECORDS = [
    (b"key", b"value " * 2000, [("trace", b"\x00\x01"), ("trace", b""), ("größe", None)], 1_790_000_000_000),
    (None, None, None, 1),
    (b"", b"", None, 4_000_000_000_000),
    (bytes(range(256)), bytes(reversed(range(256))), [("", b"unnamed")], 1_790_000_000_001),
    (b"json", b'{"k": null, "v": "AA=="}', None, 1_789_999_999_999),
]


@pytest.mark.parametrize("codec", ["none", "gzip", "snappy", "lz4", "zstd"])
def test_records_return_exactly(broker, codec):
    topic = unique(codec)
    client = producer(broker.bootstrap, compression_type=codec, enable_idempotence=True, linger_ms=1000)
    # The reply tells the client the partitions, so that the records form one batch.
    client.list_topics(topic, TIMEOUT)
    for key, value, headers, timestamp in RECORDS:
        client.produce(topic, value, key, partition=2, headers=headers, timestamp=timestamp)
    assert client.flush(TIMEOUT) == 0

    messages = read_all(broker.bootstrap, topic)
    assert [(each.key(), each.value(), each.headers(), each.timestamp()[1]) for each in messages] == RECORDS
    assert [(each.partition(), each.offset()) for each in messages] == [(2, offset) for offset in range(len(RECORDS))]
    assert {each.timestamp()[0] for each in messages} == {TIMESTAMP_CREATE_TIME}


def test_a_group_resumes_at_its_commit_after_a_kill(tmp_path):
    with Node(tmp_path) as node:
        node.start()
        assert send(producer(node.bootstrap), "orders", [b"a", b"b", b"c", b"d"]) == [0, 1, 2, 3]
        with consumer(node.bootstrap, "billing") as client:
            client.subscribe(["orders"])
            client.commit(take(client, 3)[1], asynchronous=False)
        node.kill()
        node.start()
        with consumer(node.bootstrap, "billing") as client:
            client.subscribe(["orders"])
            assert values(take(client, 2)) == [b"c", b"d"]


def test_a_transaction_stores_records_and_offsets_only_if_it_commits(broker):
    source, sink = create_topic(broker.bootstrap), create_topic(broker.bootstrap)
    send(producer(broker.bootstrap), source, [b"1", b"2"])
    client = transactional(broker.bootstrap, unique("transaction"))
    client.list_topics(sink, TIMEOUT)
    with consumer(broker.bootstrap, unique("group")) as group:

        def stage(value, offset):
            client.begin_transaction()
            send(client, sink, [value])
            client.send_offsets_to_transaction([TopicPartition(source, 0, offset)], group.consumer_group_metadata(), TIMEOUT)

        stage(b"committed", 1)
        assert read_all(broker.bootstrap, sink) == []
        client.commit_transaction(TIMEOUT)
        stage(b"aborted", 2)
        client.abort_transaction(TIMEOUT)
        assert committed(group, source) == 1
    assert values(read_all(broker.bootstrap, sink, isolation_level="read_uncommitted")) == [b"committed"]


def test_an_http_consumer_retries_and_dead_letters_a_kafka_record(broker):
    topic = create_topic(broker.bootstrap)
    assert broker.http("POST", "/api/v1/configure", {"queue": topic, "options": {"retryLimit": 1, "retryDelay": 0}})[0] == 200
    send(producer(broker.bootstrap), topic, [b"\xff"], partition=3, key=b"k", headers=[("h", None)], timestamp=7)
    envelope = {"k": "aw==", "v": base64.b64encode(b"\xff").decode(), "h": [{"k": "h", "v": None}], "t": 7}

    for _ in range(2):
        status, lease = broker.http("GET", f"/api/v1/pop/queue/{topic}?wait=true&timeout=20000")
        assert status == 200
        (message,) = lease["messages"]
        assert (message["partition"], message["data"]) == ("3", envelope)
        ack = {name: message[name] for name in ("transactionId", "partitionId", "leaseId")}
        status, (result,) = broker.http("POST", "/api/v1/ack", ack | {"status": "failed", "error": "declined"})
        assert (status, result["success"]) == (200, True)

    (letter,) = until(lambda: broker.http("GET", f"/api/v1/dlq?queue={topic}")[1]["messages"])
    assert letter["data"] == envelope
    assert values(read_all(broker.bootstrap, topic)) == [b"\xff"]

    # A replay to the failed group must not give other readers an old value of the key.
    assert broker.http("POST", f"/api/v1/dlq/{letter['id']}/replay", {"failedGroupOnly": True})[0] == 200
    assert values(read_all(broker.bootstrap, topic)) == [b"\xff"]
    send(producer(broker.bootstrap), topic, [b"next"], partition=3)
    assert [(it.offset(), it.value()) for it in read_all(broker.bootstrap, topic)] == [(0, b"\xff"), (2, b"next")]


def test_a_kafka_consumer_fetches_http_pushes(broker):
    topic = unique("pushed")
    items = [{"queue": topic, "partition": "1", "payload": payload} for payload in ({"order": 1}, {"k": "aw==", "v": None})]
    assert broker.http("POST", "/api/v1/push", {"items": items})[0] == 201
    plain, envelope = read_all(broker.bootstrap, topic)
    assert (plain.partition(), plain.key(), json.loads(plain.value())) == (1, None, {"order": 1})
    assert (envelope.key(), envelope.value()) == (b"k", None)


def test_create_describe_and_delete_a_topic(broker):
    topic, client = unique("topic"), admin(broker.bootstrap)
    only(client.create_topics([NewTopic(topic, 7, config={"retention.ms": "60000"})]))
    assert [each.id for each in only(client.describe_topics(TopicCollection([topic]))).partitions] == list(range(7))
    assert only(client.describe_configs([ConfigResource("topic", topic)]))["retention.ms"].value == "60000"
    only(client.delete_topics([topic]))
    assert topic not in client.list_topics(timeout=TIMEOUT).topics
    assert error_code(lambda: only(client.delete_topics([topic]))) == KafkaError.UNKNOWN_TOPIC_OR_PART


def test_the_sasl_password_is_a_token(tmp_path):
    with Node(tmp_path, **JWT) as node:
        node.start()
        options = login(token(node, "--role", "read-write"))
        send(producer(node.bootstrap, **options), "orders", [b"a"])
        assert values(read_all(node.bootstrap, "orders", **options)) == [b"a"]

        errors = []
        stranger = producer(node.bootstrap, error_cb=errors.append, **login("not a token"))
        until(lambda: stranger.poll(0.05) and KafkaError._AUTHENTICATION in [error.code() for error in errors])
        assert "Bad token header" in errors[0].str()


def test_a_paused_partition_is_not_fetched(broker):
    topic = create_topic(broker.bootstrap, partitions=2)
    scope = {"queue": topic, "partition": "0"}
    assert broker.http("POST", "/api/v1/pause", scope)[0] == 200
    client = producer(broker.bootstrap)
    send(client, topic, [b"paused"], partition=0)
    with consumer(broker.bootstrap) as reader:
        reader.assign([TopicPartition(topic, index, 0) for index in (0, 1)])
        for value in (b"first", b"second"):
            send(client, topic, [value], partition=1)
            assert values(take(reader, 1)) == [value]
        assert broker.http("POST", "/api/v1/resume", scope)[0] == 200
        assert values(take(reader, 1)) == [b"paused"]

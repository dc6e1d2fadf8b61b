"""Compaction, size-based retention and DeleteRecords, with confluent-kafka."""

import pytest
from clients import (
    JWT,
    TIMEOUT,
    admin,
    consumer,
    create_topic,
    error_code,
    login,
    only,
    producer,
    send,
    token,
    transactional,
    unique,
)
from confluent_kafka import OFFSET_BEGINNING, KafkaError, TopicPartition
from confluent_kafka.admin import NewTopic
from nodes import Cluster, Node, until

pytestmark = pytest.mark.slow

EAGER = {"RETENTION_INTERVAL": "50"}
AT_ONCE = {"max.compaction.lag.ms": "1"}


@pytest.fixture(scope="module")
def queen(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("node"), **EAGER) as started:
        yield started.start()


def create(bootstrap, configs):
    name, client = unique("topic"), admin(bootstrap)
    only(client.create_topics([NewTopic(name, 1, config=configs)]))
    return name


def records(bootstrap, topic):
    """The offset, key and value of each record of partition 0."""
    found = []
    with consumer(bootstrap, enable_partition_eof=True) as client:
        client.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        while not (message := until(lambda: [it for it in [client.poll(0.05)] if it is not None])[0]).error():
            found.append((message.offset(), message.key(), message.value()))
        assert message.error().code() == KafkaError._PARTITION_EOF
    return found


def delete(bootstrap, topic, offset, partition=0, **options):
    client = admin(bootstrap, **options)
    return only(client.delete_records([TopicPartition(topic, partition, offset)])).low_watermark


def retained_bytes(node, topic):
    return node.http("GET", f"/api/v1/resources/queues/{topic}")[1]["retainedBytes"]


@pytest.mark.differs("Kafka closes a segment only at the next record, and its transaction markers take offsets.")
def test_open_and_aborted_transactions_supersede_nothing(broker):
    topic = create(broker.bootstrap, {"cleanup.policy": "compact", "delete.retention.ms": "0", **AT_ONCE})
    plain, client = producer(broker.bootstrap), transactional(broker.bootstrap, unique("id"))
    send(plain, topic, [b"1", b"2"], key=b"kept")
    send(plain, topic, [b"1"], key=b"deleted")
    client.begin_transaction()
    send(client, topic, [b"aborted", None], key=b"kept")
    send(plain, topic, [None], key=b"deleted")
    until(lambda: records(broker.bootstrap, topic) == [(1, b"kept", b"2"), (2, b"deleted", b"1")])
    client.abort_transaction(TIMEOUT)
    until(lambda: records(broker.bootstrap, topic) == [(1, b"kept", b"2")])


@pytest.mark.control
def test_the_newest_record_of_each_key_stays_at_its_offset(broker):
    def is_compacted():
        # Kafka needs further records to close a segment.
        send(source, topic, [b""], key=b"other")
        return [it for it in records(broker.bootstrap, topic) if it[1] != b"other"] == [(1, b"kept", b"2")]

    configs = {"cleanup.policy": "compact", "delete.retention.ms": "0", "segment.ms": "100", "min.cleanable.dirty.ratio": "0"}
    topic, source = create(broker.bootstrap, configs), producer(broker.bootstrap)
    send(source, topic, [b"1", b"2"], key=b"kept")
    send(source, topic, [b"1", None], key=b"deleted")
    assert error_code(lambda: send(source, topic, [b"no key"])) == KafkaError.INVALID_RECORD
    until(is_compacted)
    assert error_code(lambda: delete(broker.bootstrap, topic, 2)) == KafkaError.POLICY_VIOLATION


@pytest.mark.control
def test_delete_records_cuts_within_a_batch(broker, apache):
    topic = create_topic(broker.bootstrap)
    send(producer(broker.bootstrap, linger_ms=200), topic, [b"%d" % number for number in range(10)])
    before = apache or retained_bytes(broker, topic)
    assert delete(broker.bootstrap, topic, 4) == 4
    assert [offset for offset, _, _ in records(broker.bootstrap, topic)] == list(range(4, 10))
    assert apache or 0.5 * before < retained_bytes(broker, topic) < 0.7 * before
    assert delete(broker.bootstrap, topic, 2) == 4
    assert error_code(lambda: delete(broker.bootstrap, topic, 11)) == KafkaError.OFFSET_OUT_OF_RANGE
    assert delete(broker.bootstrap, topic, -1, partition=1) == 0
    assert delete(broker.bootstrap, topic, -1) == 10
    assert apache or retained_bytes(broker, topic) == 0
    assert send(producer(broker.bootstrap), topic, [b"next"]) == [10]
    assert records(broker.bootstrap, topic) == [(10, None, b"next")]


def test_delete_records_needs_the_right_to_delete_the_topic(tmp_path):
    with Node(tmp_path, **JWT) as node:
        node.start()
        owner, writer = (login(token(node, "--role", role)) for role in ("admin", "read-write"))
        topic = create_topic(node.bootstrap, **owner)
        send(producer(node.bootstrap, **writer), topic, [b"1"])
        assert error_code(lambda: delete(node.bootstrap, topic, 1, **writer)) == KafkaError.TOPIC_AUTHORIZATION_FAILED
        assert delete(node.bootstrap, topic, 1, **owner) == 1
        until(lambda: any("audit" in line and "DeleteRecords" in line for line in node.log().splitlines()))


@pytest.mark.extended
def test_a_new_leader_continues_to_compact(tmp_path):
    with Cluster(tmp_path, **EAGER) as cluster:
        leader = cluster.start().leader()
        topic = create(cluster.bootstrap, {"cleanup.policy": "compact,delete", **AT_ONCE})
        send(producer(cluster.bootstrap), topic, [b"gone"], key=b"b")
        send(producer(cluster.bootstrap), topic, [b"1", b"2"], key=b"a")
        assert delete(cluster.bootstrap, topic, 1) == 1
        until(lambda: records(cluster.bootstrap, topic) == [(2, b"a", b"2")])
        leader.kill()
        cluster.nodes.remove(leader)
        bootstrap = cluster.leader().bootstrap
        send(producer(bootstrap), topic, [b"3"], key=b"a")
        until(lambda: records(bootstrap, topic) == [(3, b"a", b"3")])

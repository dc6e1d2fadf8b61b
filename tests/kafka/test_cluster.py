"""confluent-kafka on three nodes."""

import pytest
from clients import (
    PARTITIONS,
    TIMEOUT,
    admin,
    committed,
    consumer,
    create_topic,
    error_code,
    only,
    poll,
    producer,
    read_all,
    send,
    take,
    transactional,
    unique,
    values,
)
from confluent_kafka import KafkaError, TopicCollection
from confluent_kafka.admin import (
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
)
from nodes import Cluster, until
from wire import Client

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("cluster")) as nodes:
        yield nodes.start()


@pytest.fixture
def follower(cluster):
    leader = cluster.leader()
    return next(node for node in cluster.nodes if node is not leader).bootstrap


def test_every_node_names_the_leader(cluster):
    topic = create_topic(cluster.bootstrap)
    for node in cluster.nodes:
        metadata = producer(node.bootstrap).list_topics(topic, TIMEOUT)
        ports = {number: each.port for number, each in metadata.brokers.items()}
        assert sorted(ports.values()) == sorted(each.port for each in cluster.nodes)
        leaders = {each.leader for each in metadata.topics[topic].partitions.values()} | {metadata.controller_id}
        assert {ports[number] for number in leaders} == {cluster.leader().port}


@pytest.mark.parametrize("is_idempotent", [False, True])
def test_auto_create_through_a_follower(follower, is_idempotent):
    topic = unique("topic")
    assert send(producer(follower, enable_idempotence=is_idempotent), topic, [b"a", b"b"]) == [0, 1]
    assert values(read_all(follower, topic)) == [b"a", b"b"]


def test_a_transaction_creates_its_topic_through_a_follower(follower):
    topic, client = unique("topic"), transactional(follower, unique("transaction"))
    client.begin_transaction()
    send(client, topic, [b"a"])
    client.commit_transaction(TIMEOUT)
    assert values(read_all(follower, topic)) == [b"a"]


def test_admin_requests_through_a_follower(follower):
    topic, group, client = unique("topic"), unique("group"), admin(follower)
    only(client.create_topics([NewTopic(topic, 2)]))
    only(client.create_partitions([NewPartitions(topic, 3)]))
    assert len(only(client.describe_topics(TopicCollection([topic]))).partitions) == 3
    entry = ConfigEntry("retention.ms", "60000", incremental_operation=AlterConfigOpType.SET)
    only(client.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]))
    assert only(client.describe_configs([ConfigResource("topic", topic)]))["retention.ms"].value == "60000"

    send(producer(follower), topic, [b"a"])
    with consumer(follower, group) as member:
        member.subscribe([topic])
        member.commit(take(member, 1)[0], asynchronous=False)
        assert len(only(client.describe_consumer_groups([group])).members) == 1
    assert [each.group_id for each in client.list_consumer_groups().result(TIMEOUT).valid].count(group) == 1
    only(client.delete_consumer_groups([group]))
    only(client.delete_topics([topic]))
    assert error_code(lambda: only(client.describe_topics(TopicCollection([topic])))) == KafkaError.UNKNOWN_TOPIC_OR_PART


@pytest.mark.extended
def test_a_leader_kill_neither_loses_nor_repeats_nor_reorders(cluster):
    count, topic = 8000, create_topic(cluster.bootstrap)
    client = producer(cluster.bootstrap, enable_idempotence=True, batch_num_messages=10)
    reports, seen = [], {}

    def produce(numbers):
        for number in numbers:
            client.produce(topic, b"%d" % number, partition=number % PARTITIONS, on_delivery=lambda *report: reports.append(report))

    def has_read_everything():
        while (message := poll(member)) is not None:
            # A member that rejoins reads again from its last commit.
            assert seen.setdefault((message.partition(), message.offset()), message.value()) == message.value()
            assert message.partition() != 0 or message.offset() > 0, "a committed record was delivered again"
        return len(seen) >= count

    with consumer(cluster.bootstrap, unique("group")) as member:
        member.subscribe([topic])
        produce([0])
        (first,) = take(member, 1)
        member.commit(first, asynchronous=False)
        seen[0, 0] = first.value()

        leader = cluster.leader()
        produce(range(1, count // 2))
        while len(reports) < 100:
            assert client.poll(TIMEOUT) > 0
        leader.kill()
        produce(range(count // 2, count))
        assert client.flush(TIMEOUT) == 0
        until(has_read_everything)
        assert committed(member, topic) == 1
    leader.start()

    expected = {(number % PARTITIONS, number // PARTITIONS): b"%d" % number for number in range(count)}
    assert [error for error, _ in reports if error] == []
    assert {(message.partition(), message.offset()): message.value() for _, message in reports} == expected
    assert seen == expected
    assert len(read_all(leader.bootstrap, topic)) == count


def test_the_leader_stops_listing_a_node_that_is_down(tmp_path):
    with Cluster(tmp_path) as nodes:
        leader = nodes.start().leader()
        down = next(node for node in nodes.nodes if node is not leader)
        down.kill()
        with Client(leader.port) as client:
            until(lambda: len(client.call("Metadata", topics=[])["brokers"]) == 2)


def test_differing_keys_stop_only_the_encrypted_topic(tmp_path):
    with Cluster(tmp_path, QUEEN_ENCRYPTION_KEY="aa" * 32) as nodes:
        nodes.nodes[2].settings["QUEEN_ENCRYPTION_KEY"] = "bb" * 32
        nodes.start().wait_for_version()
        leader = nodes.leader()
        for queue in ["secret", "plain"]:
            options = {"encryptionEnabled": queue == "secret"}
            assert leader.http("POST", "/api/v1/configure", {"queue": queue, "options": options})[0] == 200
        until(lambda: leader.http("POST", "/api/v1/push", {"items": [{"queue": "secret", "payload": 1}]})[0] == 503)
        client, reports = producer(leader.bootstrap, enable_idempotence=False, retries=0), []
        for _ in range(10):
            for topic in ["secret", "plain"]:
                client.produce(topic, b"1", partition=0, on_delivery=lambda error, it: reports.append((it.topic(), not error)))
            assert client.flush(TIMEOUT) == 0
        assert sorted(reports) == [("plain", True)] * 10 + [("secret", False)] * 10

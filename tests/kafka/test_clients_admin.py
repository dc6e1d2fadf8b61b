"""Admin requests, with confluent-kafka."""

import pytest
from clients import (
    TIMEOUT,
    admin,
    consumer,
    create_topic,
    error_code,
    only,
    producer,
    read_all,
    send,
    take,
    unique,
    values,
)
from confluent_kafka import (
    ConsumerGroupState,
    ConsumerGroupTopicPartitions,
    KafkaError,
    TopicCollection,
    TopicPartition,
)
from confluent_kafka.admin import (
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    OffsetSpec,
)
from control import settle

pytestmark = pytest.mark.slow


@pytest.fixture
def client(broker):
    return admin(broker.bootstrap)


@pytest.fixture
def topic(broker):
    name = create_topic(broker.bootstrap)
    settle(broker)
    return name


def width(client, topic):
    return len(only(client.describe_topics(TopicCollection([topic]))).partitions)


@pytest.mark.control
def test_describe_the_cluster_and_its_broker(broker, client):
    cluster = client.describe_cluster().result(TIMEOUT)
    assert [(node.id, node.port) for node in cluster.nodes] == [(cluster.controller.id, broker.port)]
    assert cluster.cluster_id
    assert only(client.describe_configs([ConfigResource("broker", str(cluster.controller.id))]))["num.partitions"].value == "4"


@pytest.mark.parametrize(
    ("name", "partitions", "configs", "code"),
    [
        ("a/b", 1, {}, KafkaError.TOPIC_EXCEPTION),
        ("__consumer_offsets", 1, {}, KafkaError.TOPIC_EXCEPTION),
        ("too-wide", 10_001, {}, KafkaError.INVALID_PARTITIONS),
        ("misspelled", 1, {"retention.mss": "1000"}, KafkaError.INVALID_CONFIG),
    ],
)
@pytest.mark.control
@pytest.mark.differs("Kafka's internal topics exist, and it has another code for too many partitions.")
def test_an_invalid_topic_is_not_created(client, name, partitions, configs, code, apache):
    if apache:
        code = {"__consumer_offsets": KafkaError.TOPIC_ALREADY_EXISTS, "too-wide": KafkaError.POLICY_VIOLATION}.get(name, code)
    assert error_code(lambda: only(client.create_topics([NewTopic(name, partitions, config=configs)]))) == code
    assert (name in client.list_topics(timeout=TIMEOUT).topics) == (code == KafkaError.TOPIC_ALREADY_EXISTS)


@pytest.mark.control
@pytest.mark.differs("Kafka refuses more replicas than it has brokers.")
def test_create_topics_validates_and_uses_defaults(broker, client, apache):
    topic = unique("topic")
    only(client.create_topics([NewTopic(topic)], validate_only=True))
    assert error_code(lambda: width(client, topic)) == KafkaError.UNKNOWN_TOPIC_OR_PART
    only(client.create_topics([NewTopic(topic, replication_factor=1 if apache else 3, config={"segment.ms": "1"})]))
    settle(broker)
    assert width(client, topic) == 4
    assert error_code(lambda: only(client.create_topics([NewTopic(topic)]))) == KafkaError.TOPIC_ALREADY_EXISTS


@pytest.mark.control
def test_partitions_only_grow(broker, client, topic):
    only(client.create_partitions([NewPartitions(topic, 9)], validate_only=True))
    only(client.create_partitions([NewPartitions(topic, 6)]))
    assert error_code(lambda: only(client.create_partitions([NewPartitions(topic, 5)]))) == KafkaError.INVALID_PARTITIONS
    settle(broker)
    assert width(client, topic) == 6
    assert send(producer(broker.bootstrap), topic, [b"a"], partition=5) == [0]


@pytest.mark.control
def test_a_recreated_topic_is_empty(broker, client, topic):
    send(producer(broker.bootstrap), topic, [b"old"])
    only(client.delete_topics([topic]))
    only(client.create_topics([NewTopic(topic, 2)]))
    settle(broker)
    assert send(producer(broker.bootstrap), topic, [b"new"]) == [0]
    assert (width(client, topic), values(read_all(broker.bootstrap, topic))) == (2, [b"new"])


@pytest.mark.control
def test_alter_configs(broker, client, topic):
    def alter(name, operation, value):
        entry = ConfigEntry(name, value, incremental_operation=operation)
        only(client.incremental_alter_configs([ConfigResource("topic", topic, incremental_configs=[entry])]))
        settle(broker)
        return only(client.describe_configs([ConfigResource("topic", topic)]))[name].value

    assert alter("retention.ms", AlterConfigOpType.SET, "90999") == "90999"
    assert alter("cleanup.policy", AlterConfigOpType.APPEND, "compact") == "delete,compact"
    assert alter("cleanup.policy", AlterConfigOpType.SUBTRACT, "delete") == "compact"
    assert alter("retention.ms", AlterConfigOpType.DELETE, None) == "-1"
    assert error_code(lambda: alter("retention.ms", AlterConfigOpType.SET, "soon")) == KafkaError.INVALID_CONFIG


@pytest.mark.control
def test_list_offsets(broker, client, topic):
    send(producer(broker.bootstrap), topic, [b"a", b"b"])
    specs = [OffsetSpec.earliest(), OffsetSpec.latest(), OffsetSpec.for_timestamp(1), OffsetSpec.for_timestamp(4_000_000_000_000)]
    assert [only(client.list_offsets({TopicPartition(topic, 0): spec})).offset for spec in specs] == [0, 2, 0, -1]


@pytest.mark.control
def test_list_describe_reset_and_delete_a_group(broker, client, topic):
    group = unique("group")

    def listed(**filters):
        result = client.list_consumer_groups(**filters).result(TIMEOUT)
        assert result.errors == []
        return group in [each.group_id for each in result.valid]

    def offsets():
        result = only(client.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
        return [(each.topic, each.partition, each.offset, each.metadata) for each in result.topic_partitions]

    def reset():
        request = ConsumerGroupTopicPartitions(group, [TopicPartition(topic, 0, 1, "reset")])
        (position,) = only(client.alter_consumer_group_offsets([request])).topic_partitions
        return position.error.code() if position.error else 0

    send(producer(broker.bootstrap), topic, [b"a", b"b"])
    with consumer(broker.bootstrap, group, client_id="worker") as member:
        member.subscribe([topic])
        take(member, 2)
        member.commit(offsets=[TopicPartition(topic, 0, 2, "note")], asynchronous=False)
        described = only(client.describe_consumer_groups([group]))
        assert (described.state, described.partition_assignor) == (ConsumerGroupState.STABLE, "range")
        assert [(each.client_id, len(each.assignment.topic_partitions)) for each in described.members] == [("worker", 4)]
        assert listed(states={ConsumerGroupState.STABLE}) and not listed(states={ConsumerGroupState.EMPTY})
        assert error_code(lambda: only(client.delete_consumer_groups([group]))) == KafkaError.NON_EMPTY_GROUP
        assert reset() == KafkaError.UNKNOWN_MEMBER_ID
        assert offsets() == [(topic, 0, 2, "note")]

    assert listed(states={ConsumerGroupState.EMPTY})
    assert reset() == 0
    assert offsets() == [(topic, 0, 1, "reset")]
    only(client.delete_consumer_groups([group]))
    assert (listed(), offsets()) == (False, [])
    assert error_code(lambda: only(client.delete_consumer_groups([group]))) == KafkaError.GROUP_ID_NOT_FOUND


def test_an_unsupported_request_fails_in_the_client(client):
    assert error_code(lambda: client.describe_user_scram_credentials().result(TIMEOUT)) == KafkaError._UNSUPPORTED_FEATURE

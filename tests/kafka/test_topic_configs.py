"""A topic config is obeyed or refused, and read back."""

import struct
import time

import pytest
from clients import JWT, consumer, take, token, unique
from confluent_kafka import TIMESTAMP_LOG_APPEND_TIME, TopicPartition
from control import restart
from nodes import Cluster, Node, until
from wire import GZIP, Client, Record, batch, errors, one, partitions

INVALID_CONFIG, INVALID_REQUEST = 40, 42


def listed(configs):
    return [{"name": name, "value": value} for name, value in configs.items()]


def alter(client, topic, configs, request="IncrementalAlterConfigs", version=None, **fields):
    [code] = errors(client.call(request, version, resources=[{"name": topic, "configs": listed(configs)}], **fields))
    return code


def configs_of(client, topic):
    """The configs that do not have their defaults."""
    [described] = client.call("DescribeConfigs", resources=[{"name": topic}])["resources"]
    assert described["error"] == 0
    return {it["name"]: it["value"] for it in described["configs"] if it["source"] == 1}


def test_a_topic_never_has_the_default_retention(tmp_path):
    with Node(tmp_path, QUEEN_DEFAULT_CONSUMED_RETENTION_S="60") as node, Client(node.start().port) as client:
        assert options_of(node, "adopted")["consumedRetentionSeconds"] == 60
        client.create("created", 1)
        client.call("Metadata", 1, topics=[{"name": "automatic"}])
        assert client.produce("adopted", batch(b"v")) == (0, 0)
        for topic in ("created", "automatic", "adopted"):
            assert options_of(node, topic)["consumedRetentionSeconds"] == 0, topic


def options_of(node, topic, **changes):
    status, body = node.http("POST", "/api/v1/configure", {"queue": topic, "options": changes})
    assert status == 200, body
    return body["options"]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("retention.mss", "1000"),
        ("retention.bytes", "1 MiB"),
        ("max.message.bytes", "-1"),
        ("message.timestamp.type", "Now"),
        ("min.cleanable.dirty.ratio", "NaN"),
        ("remote.storage.enable", "true"),
        ("segment.ms", None),
    ],
)
@pytest.mark.control
@pytest.mark.differs("Kafka accepts NaN as a ratio, and has two codes for a missing value.")
def test_an_unknown_name_or_an_invalid_value_is_refused(client, name, value, apache):
    topic = unique("topic")
    [result] = client.call("CreateTopics", topics=[{"name": topic, "configs": listed({name: value})}])["topics"]
    if apache and value == "NaN":
        assert result["error"] == 0
        return
    assert result["error"] == INVALID_CONFIG
    assert apache or name in result["message"]
    code = INVALID_REQUEST if apache and value is None else INVALID_CONFIG
    assert alter(client, client.create(topic), {"segment.bytes": "1048576", name: value}) == code
    assert configs_of(client, topic) == {}


@pytest.mark.control
@pytest.mark.differs("Kafka refuses more replicas than it has brokers.")
def test_configs_are_read_back_after_a_restart(broker, client, apache):
    configs = {
        "cleanup.policy": "delete,compact",
        "delete.retention.ms": "1500",
        "min.compaction.lag.ms": "60000",
        "retention.bytes": "1048576",
        "retention.ms": "9223372036854775807",
        "segment.bytes": "52428800",
        "segment.ms": "600000",
        "message.timestamp.type": "CreateTime",
        "min.insync.replicas": "2",
    }
    topic = unique("topic")
    [created] = client.call("CreateTopics", topics=[{"name": topic, "replicas": 1 if apache else 3, "configs": listed(configs)}])["topics"]
    assert (created["replicas"], {it["name"]: it["value"] for it in created["configs"] if it["source"] == 1}) == (1, configs)
    with restart(broker) as again:
        assert configs_of(again, topic) == configs


def test_configs_and_queue_options_are_the_same_settings(broker, client):
    def cleanup():
        options = options_of(broker, topic)
        return [options[name] for name in ("compaction", "tombstoneRetentionSeconds", "compactionLagSeconds", "retentionBytes")]

    configs = {"cleanup.policy": "compact", "delete.retention.ms": "1500", "min.compaction.lag.ms": "1", "retention.bytes": "9"}
    topic = client.create(unique("topic"), 1, configs)
    assert (cleanup(), configs_of(client, topic)) == ([True, 2, 1, 0], configs)
    assert client.produce(topic, batch(Record(b"v", b"key"), b"no key")) == (87, -1)
    assert alter(client, topic, {"cleanup.policy": "compact,delete"}) == 0
    assert cleanup() == [True, 2, 1, 9]
    options_of(broker, topic, compaction=False, retentionBytes=77, tombstoneRetentionSeconds=3)
    assert configs_of(client, topic) == configs | {"cleanup.policy": "delete", "retention.bytes": "77", "delete.retention.ms": "3000"}


def test_a_policy_from_an_earlier_release_compacts_only_once_it_is_set_again(broker, client):
    topic = client.create(unique("topic"), 1)
    row = {"value": {"partitions": 1, "cleanupPolicy": "compact"}, "forever": True}
    assert broker.http("PUT", f"/api/v1/kv/queen-kafka/qk:topiccfg:{topic}", row)[0] == 200
    assert alter(client, topic, {"segment.ms": "1000"}) == 0
    assert configs_of(client, topic) == {"cleanup.policy": "compact", "segment.ms": "1000"}
    assert (options_of(broker, topic)["compaction"], client.produce(topic, batch(b"no key"))) == (False, (0, 0))
    assert alter(client, topic, {"cleanup.policy": "compact"}) == 0
    assert options_of(broker, topic)["compaction"]


@pytest.mark.parametrize("version", range(3))
@pytest.mark.control
def test_alter_configs_resets_what_it_does_not_name(client, version):
    topic = client.create(unique("topic"), 1, {"retention.ms": "5000", "segment.ms": "1"})
    assert alter(client, topic, {}, "AlterConfigs", version, validate=True) == 0
    assert configs_of(client, topic) == {"retention.ms": "5000", "segment.ms": "1"}
    assert alter(client, topic, {"max.message.bytes": "9"}, "AlterConfigs", version) == 0
    assert configs_of(client, topic) == {"max.message.bytes": "9"}


@pytest.mark.control
def test_max_message_bytes_limits_a_batch_as_it_is_sent(client):
    fits = batch(bytes(900))
    topic = client.create(unique("topic"), 1, {"max.message.bytes": str(len(fits))})
    assert client.produce(topic, batch(bytes(901), sequence=(9, 0, 0))) == (10, -1)
    assert client.produce(topic, batch(bytes(900), sequence=(9, 0, 0))) == (0, 0)
    assert client.produce(topic, batch(bytes(5000), attributes=GZIP)) == (0, 1)


@pytest.mark.control
def test_timestamps_outside_their_limits_are_refused(client):
    limits = {"message.timestamp.before.max.ms": "7200000", "message.timestamp.after.max.ms": "3600000"}
    topic, now = client.create(unique("topic"), 1, limits), int(time.time() * 1000)

    def produce(minutes):
        return client.produce(topic, batch(Record(b"", timestamp=now), Record(b"", timestamp=now + minutes * 60_000)))[0]

    assert [produce(minutes) for minutes in (-150, -90, 30, 90)] == [32, 0, 0, 32]


@pytest.mark.control
def test_log_append_time_replaces_the_timestamps(broker, client):
    topic, times = client.create(unique("topic"), 1, {"message.timestamp.type": "LogAppendTime"}), []
    while len(set(times)) < 2:
        [result] = partitions(client.call("Produce", topics=one(topic, records=batch(*[Record(b"v", timestamp=7)] * 2))))
        assert abs(result["time"] / 1000 - time.time()) < 600
        times += [result["time"]] * 2
    with consumer(broker.bootstrap) as reader:
        reader.assign([TopicPartition(topic, 0, 0)])
        found = [(it.offset(), it.timestamp()) for it in take(reader, len(times))]
    assert found == [(offset, (TIMESTAMP_LOG_APPEND_TIME, at)) for offset, at in enumerate(times)]
    assert client.offset(topic, times[-1]) == len(times) - 2
    [result] = partitions(client.call("Fetch", topics=one(topic)))
    assert struct.unpack_from(">h", result["records"], 21) == (8,)


def test_a_follower_forwards_the_changes_that_its_caller_may_make(tmp_path):
    def connect(node, *rights):
        client = Client(node.port)
        client.call("SaslHandshake")
        assert client.call("SaslAuthenticate", data=b"\0test\0" + token(node, *rights).encode())["error"] == 0
        return client

    with Cluster(tmp_path, **JWT) as cluster:
        leader = cluster.start().leader()
        follower = next(node for node in cluster.nodes if node is not leader)
        with connect(leader, "--role", "admin") as admin:
            topic = admin.create("topic")
        with connect(follower, "--role", "read-write") as writer, connect(follower, "--role", "read-only") as reader:
            # A new cluster reaches its version soon after its first election.
            until(lambda: alter(writer, topic, {"retention.ms": "60000"}) == 0, 20)
            assert configs_of(reader, topic) == {"retention.ms": "60000"}
            assert alter(writer, topic, {"min.insync.replicas": "2"}, "AlterConfigs") == 0
            assert alter(writer, topic, {"min.insync.replicas": "3"}) == INVALID_CONFIG
            assert alter(writer, "absent", {"segment.ms": "1"}) == 3
            assert alter(reader, topic, {"segment.ms": "1"}) == 29
            assert configs_of(reader, topic) == {"min.insync.replicas": "2"}

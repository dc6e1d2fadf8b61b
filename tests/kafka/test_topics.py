"""Lookups by time, JSON payloads, topic IDs, listings and the requests that describe a cluster."""

import json

import pytest
from clients import consumer, take, unique, values
from nodes import Cluster, Node, until
from wire import (
    APIS,
    TRANSACTIONAL,
    Client,
    Record,
    Transactional,
    batch,
    errors,
    one,
    partitions,
    records,
)

HOUR = 3_600_000
UNKNOWN_TOPIC_ID = 100


@pytest.fixture
def topic(client):
    return client.create(unique("topic"), 1)


def push(node, topic, *payloads, partition="0"):
    items = [{"queue": topic, "partition": partition, "payload": payload} for payload in payloads]
    assert node.http("POST", "/api/v1/push", {"items": items})[0] == 201


def timed(*times, size=1):
    return [Record(bytes(size), timestamp=time) for time in times]


def lookup(client, topic, time):
    [result] = partitions(client.call("ListOffsets", 7, topics=one(topic, time=time)))
    assert result["error"] == 0
    return result["offset"], result["time"]


@pytest.mark.control
def test_a_lookup_by_time_uses_the_timestamps_of_the_records(client, topic):
    assert lookup(client, topic, 0) == (-1, -1)
    client.produce(topic, batch(*timed(*range(HOUR, 11 * HOUR, HOUR))))
    found = [lookup(client, topic, time) for time in (6 * HOUR, 6 * HOUR + 1, 0, 10 * HOUR + 1, -3)]
    assert found == [(5, 6 * HOUR), (6, 7 * HOUR), (0, HOUR), (-1, -1), (9, 10 * HOUR)]
    codes = [errors(client.call("ListOffsets", version, topics=one(topic, time=time))) for version, time in [(6, -3), (7, -4), (8, -4), (8, -5)]]
    assert codes == [[35], [35], [0], [35]]


@pytest.mark.control
def test_timestamps_out_of_order_in_several_blocks(client, topic):
    times = []
    for added in [(5, 3, 9, 1), (2, 20, 4, 20), (8, 7, 15, 30), (30, 6, 25, 0)]:
        # Compressed, because the checksum is slow in Python.
        assert client.produce(topic, batch(*timed(*added, size=500_000), attributes=1))[0] == 0
        times += added
        for time in (31, 0, 6, 10, 21, 30):
            assert lookup(client, topic, time) == next(((at, it) for at, it in enumerate(times) if it >= time), (-1, -1))
        assert lookup(client, topic, -3) == (times.index(max(times)), max(times))


@pytest.mark.differs("Kafka's lookups find aborted records.")
def test_a_lookup_skips_uncommitted_and_aborted_records(client, topic):
    client.produce(topic, batch(*timed(10)))
    producer = Transactional(client, topic)
    assert producer.add(topic) == 0
    data = batch(*timed(90), attributes=TRANSACTIONAL, sequence=(producer.producer, producer.epoch, 0))
    assert client.produce(topic, data, transactional_id=topic)[0] == 0
    assert [lookup(client, topic, time) for time in (11, -3)] == [(-1, -1), (0, 10)]
    assert producer.end(commit=False) == 0
    assert [lookup(client, topic, time) for time in (11, -3)] == [(-1, -1), (0, 10)]
    client.produce(topic, batch(*timed(20)))
    assert [lookup(client, topic, time) for time in (11, -3)] == [(2, 20), (2, 20)]


def fetched(client, topic):
    [result] = partitions(client.call("Fetch", topics=one(topic)))
    return [(record.key, record.value) for record in records(result["records"]).values()]


def test_json_in_the_form_of_an_envelope_stays_json(broker, client, topic):
    pairs = [("user", None), ("name", "test"), (None, None), ("city", ""), ("userName", "1234"), ("0f" * 16, "DONE")]
    payloads = [{"k": key, "v": value} for key, value in pairs]
    push(broker, topic, *payloads)
    assert [(key, json.loads(value or "0")) for key, value in fetched(client, topic)] == [(None, it) for it in payloads]


def test_deliberate_envelopes_and_records_without_a_timestamp_stay_records(broker, client, topic):
    user = b"\xba\xc7\xab"
    push(broker, topic, {"k": "dS0x", "v": None}, {"k": None, "v": "/w=="}, {"k": "user", "t": 1, "v": None})
    push(broker, topic, {"h": [], "k": "user", "v": None})
    client.produce(topic, batch(Record(None, user, timestamp=-1), Record(None, timestamp=-1)))
    assert fetched(client, topic) == [(b"u-1", None), (None, b"\xff"), *[(user, None)] * 3, (None, None)]


def recreate(client, topic):
    assert errors(client.call("DeleteTopics", topics=[topic])) == [0]
    client.create(topic, 1)


@pytest.mark.control
def test_a_topic_has_an_id_until_it_is_deleted(client):
    def by_id():
        [described] = client.call("Metadata", 12, topics=[{"id": created["id"], "name": None}])["topics"]
        [read] = partitions(client.call("Fetch", 13, topics=[{"id": created["id"], "partitions": [{}]}]))
        return described["error"], described["name"], read["error"]

    def delete(topic_id):
        return errors(client.call("DeleteTopics", 6, states=[{"id": topic_id}]))

    topic = unique("topic")
    [created] = client.call("CreateTopics", 7, topics=[{"name": topic}])["topics"]
    assert by_id() == (0, topic, 0)
    recreate(client, topic)
    assert by_id() == (UNKNOWN_TOPIC_ID, None, UNKNOWN_TOPIC_ID)
    assert delete(created["id"]) == [UNKNOWN_TOPIC_ID]
    assert delete(client.call("Metadata", 10, topics=[{"name": topic}])["topics"][0]["id"]) == [0]
    assert errors(client.call("Metadata", topics=[{"name": topic}])) == [3]


@pytest.mark.parametrize("version", APIS["OffsetForLeaderEpoch"].versions)
@pytest.mark.differs("Kafka starts the epochs of every topic at 0.")
def test_the_leader_epoch_of_a_deleted_topic_ends_at_the_start(client, topic, version):
    def end(**epochs):
        [result] = partitions(client.call("OffsetForLeaderEpoch", version, topics=one(topic, **epochs)))
        return result["error"], result["end"]

    client.produce(topic, batch(b"a", b"b"))
    epoch = partitions(client.call("Metadata", topics=[{"name": topic}]))[0]["leader_epoch"]
    assert epoch > 0
    assert [end(current=epoch, epoch=epoch), end(current=epoch, epoch=epoch - 1), end(current=epoch - 1)] == [(0, 2), (0, 0), (74, -1)]
    assert errors(client.call("Fetch", topics=one(topic, leader_epoch=epoch - 1))) == [0, 74]


@pytest.mark.differs("Kafka starts the epochs of every topic at 0.")
def test_a_running_consumer_reads_all_of_a_recreated_topic(broker, client, topic):
    client.produce(topic, batch(*[b"old"] * 5))
    with consumer(broker.bootstrap, unique("group"), fetch_wait_max_ms=200) as reader:
        reader.subscribe([topic])
        take(reader, 5)
        assigned, new = reader.assignment(), [b"%d" % number for number in range(10)]
        reader.pause(assigned)
        recreate(client, topic)
        client.produce(topic, batch(*new))
        reader.resume(assigned)
        assert values(take(reader, 5)) == new[:5]


@pytest.mark.control
@pytest.mark.differs("Kafka's internal topics exist.")
def test_a_name_may_start_with_two_underscores(client, apache):
    assert client.produce(client.create("__connect-offsets"), batch(b"v")) == (0, 0)
    assert errors(client.call("CreateTopics", topics=[{"name": "__consumer_offsets"}])) == [36 if apache else 17]


def test_hundreds_of_http_queues_are_listed_under_the_default_width(tmp_path):
    with Node(tmp_path) as node:
        del node.settings["QUEEN_KAFKA_DEFAULT_PARTITIONS"]
        items = [{"queue": f"queue{number}", "payload": 1} for number in range(300)]
        assert node.start().http("POST", "/api/v1/push", {"items": items})[0] == 201
        push(node, "numbered", 1, partition="17")
        with Client(node.port) as client:
            client.create("topic")
            listed = {it["name"]: (it["error"], len(it["partitions"])) for it in client.call("Metadata", topics=None)["topics"]}
            assert listed == {it["queue"]: (0, 1) for it in items} | {"numbered": (0, 18), "topic": (0, 1024)}
            assert len(partitions(client.call("Metadata", topics=[{"name": "queue0"}]))) == 1024


@pytest.mark.control
@pytest.mark.differs("Kafka 4 has removed version 0 of DescribeAcls.")
def test_requests_that_describe_the_cluster(broker, client, apache):
    for version in APIS["DescribeCluster"].versions:
        cluster = client.call("DescribeCluster", version)
        assert [(it["id"], it["port"]) for it in cluster["brokers"]] == [(cluster["controller"], broker.port)]
    assert client.call("DescribeCluster", endpoint=2)["error"] == 114
    assert {client.call("DescribeAcls", version)["error"] for version in APIS["DescribeAcls"].versions if version > 0 or not apache} == {54}
    assert errors(client.call("ListPartitionReassignments")) == [0]


@pytest.mark.slow
def test_a_dead_leader_stays_listed_for_a_while(tmp_path):
    def listed():
        return {it["port"] for it in client.call("Metadata", topics=[])["brokers"]}

    with Cluster(tmp_path) as cluster:
        old = cluster.start().leader()
        old.kill()
        with Client(cluster.leader().port) as client:
            assert listed() == {node.port for node in cluster.nodes}
            until(lambda: listed() == {node.port for node in cluster.nodes if node is not old})


@pytest.mark.parametrize("version", APIS["DescribeLogDirs"].versions)
@pytest.mark.control
@pytest.mark.differs("Kafka 4 has removed version 0.")
def test_log_dirs_have_the_size_of_each_partition(client, version, apache):
    if apache and version == 0:
        with pytest.raises(ConnectionError):
            client.call("DescribeLogDirs", version)
        return
    topic = client.create(unique("topic"), 2)
    client.produce(topic, batch(b"v"), 1)
    for asked in (None, [{"name": topic, "partitions": [0, 1, 2]}, {"name": "absent", "partitions": [0]}]):
        [found] = client.call("DescribeLogDirs", version, topics=asked)["dirs"]
        [sizes] = [it["partitions"] for it in found["topics"] if it["name"] == topic]
        assert sorted((it["index"], it["size"] > 0) for it in sizes) == [(0, False), (1, True)]


@pytest.mark.control
def test_a_topic_that_a_request_names_twice_is_refused(client):
    twice, once = unique("twice"), unique("once")

    def results(request, version=None, field="topics", **fields):
        return sorted((it["name"], it["error"]) for it in client.call(request, version, **fields)[field])

    assert results("CreateTopics", topics=[{"name": name} for name in (twice, once, twice)]) == [(once, 0), (twice, 42)]
    client.create(twice, 1)
    assert results("CreatePartitions", topics=[{"name": twice, "count": count} for count in (2, 3)]) == [(twice, 42)]
    assert results("DeleteTopics", 5, topics=[twice, twice]) == [(twice, 42)]
    resources = [{"name": twice, "configs": [{"name": "retention.ms", "value": value}]} for value in ("1", "2")]
    assert set(results("IncrementalAlterConfigs", field="resources", resources=resources)) == {(twice, 42)}


@pytest.mark.control
@pytest.mark.parametrize(("session", "epoch"), [(-1, -1), (9, -1), (9, 0)])
def test_a_fetch_that_opens_or_closes_a_session_is_complete(client, session, epoch):
    topic = client.create(unique("topic"), 1)
    client.produce(topic, batch(b"v"))
    assert client.values(topic, session=session, session_epoch=epoch) == [b"v"]

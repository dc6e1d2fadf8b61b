"""Versions, malformed input and the guarantees K1 to K7, with raw frames. The tests share one node."""

import json
import socket
import struct
from itertools import count

import pytest
from clients import JWT, token
from nodes import OPENER, Node, until
from wire import (
    APIS,
    CONTROL,
    GZIP,
    TRANSACTIONAL,
    Client,
    Record,
    Transactional,
    batch,
    errors,
    framed,
    header,
    one,
    partitions,
    raw_batch,
    records,
    request,
    unsigned,
)

NAMES = (f"name{number}" for number in count())
FETCH_MAX_BYTES = 100_000


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("protocol"), QUEEN_KAFKA_FETCH_MAX_BYTES=str(FETCH_MAX_BYTES)) as node:
        yield node.start()


@pytest.fixture
def client(node):
    with Client(node.port) as client:
        yield client


@pytest.fixture
def topic(client):
    return client.create(next(NAMES))


def logged(node, client, start):
    """The lines about a connection from a position in the log on. Earlier ones may be about another user of its port."""
    return until(lambda: [line for line in node.log()[start:].splitlines() if f"peer={client.peer}" in line.split()])


def put_row(node, key, value):
    status, body = node.http("PUT", f"/api/v1/kv/queen-kafka/{key}", {"value": value, "forever": True})
    assert status == 200, body


def versions(name):
    return APIS[name].versions


def succeeds(client, name, version, **fields):
    response = client.call(name, version, **fields)
    assert set(errors(response)) == {0}, (name, version, response)
    return response


@pytest.mark.parametrize("version", [*versions("ApiVersions"), 5, 32767])
def test_api_versions(client, version):
    if version in versions("ApiVersions"):
        response = succeeds(client, "ApiVersions", version)
    else:
        client.socket.sendall(framed(header(18, version, 7) + b"fields of the future"))
        response = client.receive(("ApiVersions", 0, 7))
        assert response["error"] == 35
        succeeds(client, "ApiVersions", 3)
    expected = {api.key: (0 if api.key == 0 else api.versions[0], api.versions[-1]) for api in APIS.values()}
    assert {api["key"]: (api["first"], api["last"]) for api in response["apis"]} == expected


def test_versions_of_data_requests(node, client, topic):
    for offset, version in enumerate(versions("Produce")):
        response = succeeds(client, "Produce", version, topics=one(topic, records=batch(b"v")))
        assert partitions(response)[0]["offset"] == offset
    [described] = succeeds(client, "Metadata", 12, topics=[{"name": topic}])["topics"]
    for version in versions("Fetch"):
        asked = {"name": topic, "id": described["id"], "partitions": [{"offset": 8}]}
        [result] = partitions(succeeds(client, "Fetch", version, topics=[asked]))
        assert (result["end"], result["stable"], records(result["records"])) == (10, 10, {8: Record(b"v"), 9: Record(b"v")})
    for version in versions("ListOffsets")[1:]:
        assert partitions(succeeds(client, "ListOffsets", version, topics=one(topic)))[0]["offset"] == 10
    for version in versions("Metadata"):
        response = succeeds(client, "Metadata", version, topics=[{"name": topic}])
        [broker] = response["brokers"]
        assert f"{broker['host']}:{broker['port']}" == node.bootstrap
        assert [(it["index"], it["leader"]) for it in partitions(response)] == [(index, broker["id"]) for index in range(4)]
    for version in range(4):
        assert succeeds(client, "FindCoordinator", version, key="group")["port"] == node.port


@pytest.mark.differs("Kafka 4 has removed this version.")
def test_list_offsets_version_0(client, topic):
    client.produce(topic, batch(Record(b"a", timestamp=10), Record(b"b", timestamp=20)))
    asked = [*({"time": time} for time in (-2, -1, 11, 21)), {"index": 1}, {"index": 4}]
    found = partitions(client.call("ListOffsets", 0, topics=[{"name": topic, "partitions": asked}]))
    assert [(it["error"], it["offsets"]) for it in found] == [(0, [0]), (0, [2]), (0, [1]), (0, [2]), (0, [0]), (3, [])]


def test_versions_of_group_requests(client, topic):
    client.produce(topic, batch(*[b"v"] * 9))
    for version in versions("JoinGroup"):
        join = {"group": next(NAMES), "protocols": [{"metadata": b"wish"}]}
        if version >= 4:
            first = client.call("JoinGroup", version, **join)
            assert first["error"] == 79
            join["member"] = first["member"]
        joined, other = succeeds(client, "JoinGroup", version, **join), min(version, 5)
        group, name = join["group"], joined["member"]
        assert (joined["leader"], [it["metadata"] for it in joined["members"]]) == (name, [b"wish"])
        member = {"group": group, "generation": joined["generation"], "member": name}
        succeeds(client, "Heartbeat", min(version, 4), **member)
        synced = succeeds(client, "SyncGroup", other, **member, assignments=[{"member": name, "assignment": b"share"}])
        assert synced["assignment"] == b"share"
        [described] = succeeds(client, "DescribeGroups", min(version, 6), groups=[group])["groups"]
        assert (described["state"], [it["assignment"] for it in described["members"]]) == ("Stable", [b"share"])
        assert group in [it["group"] for it in succeeds(client, "ListGroups", other)["groups"]]
        succeeds(client, "LeaveGroup", other, group=group, member=name, members=[{"member": name}])
        succeeds(client, "DeleteGroups", min(version, 2), groups=[group])
    for version in versions("OffsetCommit"):
        succeeds(client, "OffsetCommit", version, group=topic, topics=one(topic, offset=version, metadata="note"))
        assert client.committed(topic, topic) == [(0, version)]
    for version in range(8):
        response = succeeds(client, "OffsetFetch", version, group=topic, topics=[{"name": topic, "partitions": [0, 1]}])
        assert [(it["offset"], it["metadata"]) for it in partitions(response)] == [(9, "note"), (-1, "")]
    succeeds(client, "OffsetDelete", 0, group=topic, topics=one(topic))
    assert client.committed(topic, topic) == [(0, -1)]


def test_versions_of_admin_requests(client):
    for step in range(8):
        name, retention = next(NAMES), str(1000 * (step + 60))
        succeeds(client, "CreateTopics", step, topics=[{"name": name, "partitions": 1}])
        succeeds(client, "CreatePartitions", min(step, 3), topics=[{"name": name, "count": 3}])
        assert len(partitions(client.call("Metadata", topics=[{"name": name}]))) == 3
        change = {"name": name, "configs": [{"name": "retention.ms", "value": retention}]}
        succeeds(client, "IncrementalAlterConfigs", min(step, 1), resources=[change])
        [described] = succeeds(client, "DescribeConfigs", min(step, 4), resources=[{"name": name}])["resources"]
        assert {it["name"]: it["value"] for it in described["configs"]}["retention.ms"] == retention
        succeeds(client, "DeleteTopics", min(step, 6), topics=[name], states=[{"name": name}])
        assert errors(client.call("Metadata", topics=[{"name": name}])) == [3]


def test_versions_of_transaction_requests(client, topic):
    for epoch, version in enumerate(versions("InitProducerId")):
        issued, other = succeeds(client, "InitProducerId", version, transactional_id=topic), min(version, 3)
        assert issued["epoch"] == epoch
        own = {"transactional_id": topic, "producer": issued["producer"], "epoch": epoch}
        succeeds(client, "AddPartitionsToTxn", other, **own, topics=[{"name": topic, "partitions": [0]}])
        succeeds(client, "AddOffsetsToTxn", other, **own, group=topic)
        succeeds(client, "TxnOffsetCommit", other, **own, group=topic, topics=one(topic, metadata=str(version)))
        succeeds(client, "EndTxn", other, **own)
        assert partitions(client.call("OffsetFetch", group=topic, topics=None))[0]["metadata"] == str(version)


def test_versions_of_login_requests(tmp_path):
    with Node(tmp_path, **JWT) as node:
        node.start()
        for version in versions("SaslAuthenticate"):
            with Client(node.port) as client:
                assert succeeds(client, "SaslHandshake", 1)["mechanisms"] == ["PLAIN"]
                assert client.call("SaslAuthenticate", version, data=b"\0user\0not a token")["error"] == 58
        assert_rejected(node, struct.pack(">i", (512 << 10) + 1), "the limit before a login")
        with Client(node.port) as client:
            succeeds(client, "SaslHandshake", 0)
            client.socket.sendall(framed(b"\0user\0" + token(node, "--role", "read-only").encode()))
            assert client.frame() == b""
            assert errors(client.call("CreateTopics", topics=[{"name": "topic"}])) == [29]
        for data in (framed(b"\0user\0not a token"), framed(b""), request("Metadata"), struct.pack(">i", (512 << 10) + 1)):
            with Client(node.port) as client:
                succeeds(client, "SaslHandshake", 0)
                client.socket.sendall(data)
                assert client.is_closed()


def assert_rejected(node, data, reason):
    start = len(node.log())
    with Client(node.port) as client:
        client.socket.sendall(data)
        if "left" in reason:
            client.socket.shutdown(socket.SHUT_WR)
        assert client.is_closed()
        [line] = logged(node, client, start)
        assert reason in line


def test_unsupported_requests_close_the_connection(node):
    older = [(api.key, api.versions[0] - 1) for api in APIS.values()]
    newer = [(api.key, api.versions[-1] + 1) for api in APIS.values() if api.key != 18]
    for key, version in [(-1, 0), (50, 0), (32767, 0), (0, 0), *older, *newer]:
        assert_rejected(node, framed(header(key, version)), f"request type {key}, version {version} is not supported")


MALFORMED = {
    "empty": (framed(b""), "middle of a field"),
    "cut length": (b"\0\0", "client left"),
    "oversized": (struct.pack(">i", (100 << 20) + 1), "QUEEN_KAFKA_MAX_REQUEST_BYTES"),
    "negative size": (struct.pack(">i", -1), "QUEEN_KAFKA_MAX_REQUEST_BYTES"),
    "http": (b"GET / HTTP/1.1\r\n\r\n", "not the HTTP port"),
    "tls": (b"\x16\x03\x01\x02\0", "TLS"),
    "huge count": (framed(header(3, 1) + struct.pack(">i", 2**31 - 1)), "middle of a field"),
    "huge compact count": (framed(header(3, 9) + b"\0" + unsigned(2**62)), "middle of a field"),
    "huge tag count": (framed(header(3, 9) + unsigned(2**62)), "middle of a field"),
    "negative count": (framed(header(3, 1) + struct.pack(">i", -2)), "invalid length"),
    "too many items": (framed(header(3, 1) + struct.pack(">i", 131_073) + bytes(2 * 131_073)), "131072 items"),
    "not UTF-8": (request("Metadata", topics=[{"name": b"\xff"}]), "invalid string"),
}


@pytest.mark.parametrize("case", MALFORMED)
def test_malformed_frames_close_the_connection(node, case):
    assert_rejected(node, *MALFORMED[case])


def test_a_cut_produce_request_stores_nothing(node, client, topic):
    whole = request("Produce", 8, topics=one(topic, records=batch(b"first")) + one(topic, index=1, records=batch(b"second")))
    for size in (9, 30, len(whole) // 2, len(whole) - 20, len(whole) - 1):
        assert_rejected(node, whole[:size], "client left")
        assert_rejected(node, framed(whole[4:size]) + whole, "middle of a field")
    assert client.values(topic) == client.values(topic, 1) == []


GOOD, RECORD = batch(b"good"), Record(b"value").encode(0, 0)
BAD_BATCHES = {
    "checksum": (GOOD[:-2] + b"X\0", 2),
    "not gzip": (raw_batch(RECORD, 1, GZIP), 2),
    "cut record": (raw_batch(RECORD + RECORD[:-1], 2), 87),
    "count too high": (raw_batch(RECORD, 2), 87),
    "count too low": (raw_batch(RECORD * 2, 1), 87),
    "huge count": (raw_batch(RECORD, 2**31 - 1), 10),
    "no records": (raw_batch(b"", 0), 87),
    "null": (None, 87),
    "two batches": (GOOD * 2, 87),
    "null header name": (batch(Record(b"v", headers=((None, b"v"),))), 87),
    "control": (batch(b"v", attributes=CONTROL), 87),
    "no transactional ID": (batch(b"v", attributes=TRANSACTIONAL, sequence=(1, 0, 0)), 87),
    "negative sequence": (batch(b"v", sequence=(1, 0, -1)), 87),
    "format 0": (GOOD[:16] + b"\0" + GOOD[17:], 43),
    "format 1": (GOOD[:16] + b"\1" + GOOD[17:], 43),
    "codec": (raw_batch(RECORD, 1, 5), 76),
}


@pytest.mark.parametrize("case", BAD_BATCHES)
def test_a_bad_batch_is_rejected_alone(node, client, topic, case):
    (data, code), start = BAD_BATCHES[case], len(node.log())
    assert errors(client.call("Produce", topics=one(topic, index=1, records=GOOD) + one(topic, records=data))) == [0, code]
    assert len(logged(node, client, start)) == 1
    with Client(node.port) as reader:
        assert (reader.values(topic), reader.values(topic, 1)) == ([], [b"good"])


@pytest.mark.parametrize("attributes", [0, GZIP])
def test_records_return_exactly(client, topic, attributes):
    sent = [
        Record(bytes(range(256)), b"", ((b"h", b"1"), (b"", None), (b"h", b""), ('"é\n'.encode(), b"\xff"))),
        Record(None, None, timestamp=0),
        Record(b"", b"\0", timestamp=2**62),
    ]
    assert client.produce(topic, batch(*sent, attributes=attributes)) == (0, 0)
    assert records(partitions(client.call("Fetch", topics=one(topic)))[0]["records"]) == dict(enumerate(sent))


def test_acks(client, topic):
    client.send("Produce", acks=0, topics=one(topic, records=batch(b"0")))
    assert client.produce(topic, batch(b"1"), acks=1) == (0, 1)
    assert client.produce(topic, batch(b"2"), acks=2) == (21, -1)
    assert client.values(topic) == [b"0", b"1"]
    client.send("Produce", acks=0, topics=one(topic, records=raw_batch(RECORD, 2)))
    assert client.is_closed()


def test_requests_without_acks_outlive_their_connection(node, client, topic):
    values = [b"%d" % number for number in range(40)]
    with Client(node.port) as sender:
        sender.socket.sendall(b"".join(request("Produce", acks=0, topics=one(topic, records=batch(it))) for it in values))
    until(lambda: client.offset(topic) == len(values))
    assert client.values(topic) == values


def test_pipelined_requests_keep_their_order(client, topic):
    values = [b"%d" % number for number in range(100)]
    sent = []
    for number, value in enumerate(values):
        sent.append((client.send("Produce", topics=one(topic, records=batch(value))), number))
        if number % 25 == 0:
            sent.append((client.send("ListOffsets", topics=one(topic)), number + 1))
    for each, offset in sent:
        assert partitions(client.receive(each))[0]["offset"] == offset
    assert client.values(topic) == values


@pytest.mark.parametrize(("index", "data", "code"), [(4, GOOD, 3), (0, BAD_BATCHES["checksum"][0], 2)], ids=["partition", "checksum"])
def test_nothing_is_stored_after_a_retriable_error(node, client, topic, index, data, code):
    parts = [{"records": batch(b"before")}, {"index": index, "records": data}, *[{"records": batch(b"after")}] * 20]
    client.socket.sendall(b"".join(request("Produce", 9, at, topics=one(topic, **part)) for at, part in enumerate(parts)))
    assert [errors(client.receive(("Produce", 9, at))) for at in (0, 1)] == [[0], [code]]
    assert client.is_closed()
    with Client(node.port) as reader:
        assert reader.produce(topic, batch(b"next")) == (0, 1)


def test_repeats_gaps_and_epochs(client, topic):
    producer = client.call("InitProducerId")["producer"]

    def produce(epoch, first):
        return client.produce(topic, batch(b"a", b"b", sequence=(producer, epoch, first)))

    for _ in range(2):
        assert [produce(0, first) for first in range(0, 10, 2)] == [(0, first) for first in range(0, 10, 2)]
    assert produce(0, 11) == (45, -1)
    assert produce(0, 10) == (0, 10)
    assert produce(1, 12) == (45, -1)
    assert produce(1, 0) == (0, 12)
    assert produce(0, 12) == (47, -1)
    assert client.offset(topic) == 14


def test_a_repeat_in_flight_and_a_wrapped_sequence(client, topic):
    firsts = [2**31 - 1, 2**31 - 1, 1, 2**31 - 1, 1]
    frames = [request("Produce", topics=one(topic, records=batch(b"a", b"b", sequence=(5, 0, first)))) for first in firsts]
    client.socket.sendall(b"".join(frames))
    results = [partitions(client.receive(("Produce", None, 0)))[0] for _ in frames]
    assert [(it["error"], it["offset"]) for it in results] == [(0, 0), (0, 0), (0, 2), (0, 0), (0, 2)]
    assert client.offset(topic) == 4


def test_a_batch_behind_a_rejected_one_is_a_gap(client, topic):
    assert client.produce(topic, raw_batch(RECORD, 2, sequence=(6, 0, 0))) == (87, -1)
    assert client.produce(topic, batch(b"v", sequence=(6, 0, 2))) == (45, -1)
    assert client.values(topic) == []


def test_a_transaction_is_invisible_until_its_commit(client, topic):
    client.produce(topic, GOOD, 2)
    producer = Transactional(client, topic)
    assert producer.produce(topic, 0, b"not open") == 48
    assert producer.add(topic, [0, 1]) == 0
    assert [producer.produce(topic, 0, b"a", b"b") for _ in range(2)] == [0, 0]
    assert producer.produce(topic, 3, b"gap") == 45
    assert producer.produce(topic, 0, b"c", index=1) == 0
    assert producer.call("AddOffsetsToTxn", group=topic) == 0
    assert producer.call("TxnOffsetCommit", group=topic, topics=one(topic, index=2, offset=1)) == 0
    assert [client.values(topic, index, isolation=level) for index in (0, 1) for level in (0, 1)] == [[]] * 4
    assert client.committed(topic, topic, [2]) == [(0, -1)]
    assert client.committed(topic, topic, [1, 2], require_stable=True) == [(0, -1), (88, -1)]
    for _ in range(2):
        assert producer.end() == 0
        assert (client.values(topic), client.values(topic, 1)) == ([b"a", b"b"], [b"c"])
        assert client.committed(topic, topic, [2], require_stable=True) == [(0, 1)]
    assert producer.end(commit=False) == 48


def test_sequences_continue_over_an_abort(client, topic):
    producer = Transactional(client, topic)
    assert (producer.add(topic), producer.produce(topic, 0, b"aborted"), producer.commit_offset(topic, topic, 0)) == (0, 0, 0)
    assert (producer.end(commit=False), producer.end(commit=False), producer.end()) == (0, 0, 48)
    assert client.committed(topic, topic, require_stable=True) == [(0, -1)]
    assert (producer.add(topic), producer.produce(topic, 1, b"kept"), producer.end()) == (0, 0, 0)
    assert client.values(topic) == [b"kept"]


def test_fencing_codes_by_version(client, topic):
    old = Transactional(client, topic)
    assert (old.add(topic), old.produce(topic, 0, b"old")) == (0, 0)
    new = Transactional(client, topic)
    assert (new.producer, new.epoch) == (old.producer, old.epoch + 1)
    for version, code in enumerate([47, 47, 90, 90]):
        assert old.add(topic, version=version) == old.call("AddOffsetsToTxn", version, group=topic) == old.end(version=version) == code
        assert old.call("TxnOffsetCommit", version, group=topic, topics=one(topic)) == 47
    assert [old.call("InitProducerId", version) for version in (3, 4)] == [47, 90]
    assert old.produce(topic, 1, b"old") == 47
    assert (new.add(topic), new.produce(topic, 0, b"new"), new.end()) == (0, 0, 0)
    assert client.values(topic) == [b"new"]
    new.producer ^= 1
    assert new.end() == 49


@pytest.mark.slow
def test_a_transaction_times_out_without_a_request(client, topic):
    producer = Transactional(client, topic, timeout=2000)
    assert (producer.add(topic), producer.produce(topic, 0, b"late"), producer.commit_offset(topic, topic, 0)) == (0, 0, 0)
    until(lambda: client.committed(topic, topic, require_stable=True) == [(0, -1)])
    assert producer.end() == 90
    assert client.values(topic) == []


def test_the_timeout_fences_a_producer(client, topic):
    assert [client.call("InitProducerId", transactional_id=topic, timeout=it)["error"] for it in (0, 3_600_001)] == [50, 50]
    producer = Transactional(client, topic, timeout=1)
    assert producer.add(topic) == 0
    assert until(lambda: producer.produce(topic, 0, b"late")) == 47
    assert producer.end() == 90
    assert client.values(topic) == []


def test_a_kill_keeps_what_was_acknowledged(node, client, topic):
    data = [batch(b"a", b"b", sequence=(7, 0, first)) for first in (0, 2, 4)]
    assert [client.produce(topic, it) for it in data[:2]] == [(0, 0), (0, 2)]
    done, lost, member = Transactional(client, next(NAMES)), Transactional(client, next(NAMES)), client.join(topic)
    assert errors(client.call("OffsetCommit", **member, topics=one(topic, offset=1))) == [0]
    assert (done.add(topic, [1]), done.produce(topic, 0, b"done", index=1), done.end()) == (0, 0, 0)
    assert (lost.add(topic, [1]), lost.produce(topic, 0, b"lost", index=1), lost.commit_offset(topic, topic, 3)) == (0, 0, 0)
    node.kill()
    with Client(node.start().port) as client:
        done.client = lost.client = client
        assert [client.produce(topic, it) for it in data] == [(0, 0), (0, 2), (0, 4)]
        assert client.values(topic) == [b"a", b"b"] * 3
        assert done.end() == 0
        assert (lost.add(topic, [1]), lost.produce(topic, 1, b"more", index=1), lost.end(commit=False)) == (0, 0, 0)
        assert client.values(topic, 1) == [b"done"]
        assert client.call("Heartbeat", **member)["error"] == 0
        assert client.committed(topic, topic, require_stable=True) == [(0, 1)]


def test_a_stale_generation_cannot_commit(client, topic):
    client.produce(topic, batch(b"a", b"b"))

    def commit(offset, **member):
        return errors(client.call("OffsetCommit", **member, topics=one(topic, offset=offset)))

    assert commit(0, group=topic) == [0]
    stale = client.join(topic)
    assert commit(1, **stale) == [0]
    joined = succeeds(client, "JoinGroup", 3, group=topic, member=stale["member"], protocols=[{"metadata": b"changed"}])
    current = stale | {"generation": joined["generation"]}
    succeeds(client, "SyncGroup", 3, **current)
    assert commit(2, **stale) == [22]
    assert commit(2, group=topic) == commit(2, **current | {"member": "stranger"}) == [25]
    producer = Transactional(client, topic)
    assert producer.commit_offset(topic, topic, 2, generation=stale["generation"], member=stale["member"]) == 22
    assert producer.end() == 0
    assert client.committed(topic, topic) == [(0, 1)]
    assert commit(2, **current) == [0]


def test_a_commit_rejects_each_bad_partition_alone(client, topic):
    client.produce(topic, GOOD)
    offsets = [{"offset": 1, "metadata": "m" * 4096}, {"offset": 1}, {"metadata": "m" * 4097}, {}, {}]
    offsets = [it | {"index": index} for index, it in enumerate(offsets)]
    response = client.call("OffsetCommit", group=topic, topics=[{"name": topic, "partitions": offsets}, *one("absent")])
    assert errors(response) == [0, 0, 12, 0, 3, 3]
    assert client.committed(topic, topic, range(4)) == [(0, 1), (0, 1), (0, -1), (0, 0)]


def test_fetch_limits_and_the_first_record(client, topic):
    for index in (0, 1):
        client.produce(topic, batch(*[bytes(1000)] * 70), index)
    client.produce(topic, batch(bytes(FETCH_MAX_BYTES + 1), b"small"), 2)

    def fetch(indexes, each=1 << 20, **fields):
        asked = [{"name": topic, "partitions": [{"index": index, "max_bytes": each} for index in indexes]}]
        return [it["records"] for it in partitions(succeeds(client, "Fetch", 11, topics=asked, **fields))]

    assert all(3000 < len(data) <= 5000 for data in fetch([0, 1], 5000))
    assert 3000 < sum(map(len, fetch([0, 1], max_bytes=5000))) <= 5000
    assert FETCH_MAX_BYTES * 0.9 < sum(map(len, fetch([0, 1]))) <= FETCH_MAX_BYTES
    for limits in ({"each": 1}, {"max_bytes": 1}, {"each": 0, "max_bytes": 0}):
        # Each partition has its turn.
        assert sorted([len(records(data)) for data in fetch([0, 1], **limits)] for _ in range(2)) == [[0, 1], [1, 0]]
    assert records(fetch([2])[0]) == {0: Record(bytes(FETCH_MAX_BYTES + 1))}


def test_fetch_errors_do_not_wait(client, topic):
    asked = one(topic, offset=1) + one(topic, index=1, offset=-1) + one(topic, index=4) + one("absent") + one(topic, index=2)
    client.socket.settimeout(20)
    assert errors(client.call("Fetch", wait=30_000, topics=asked)) == [0, 1, 1, 3, 3, 0]
    assert errors(client.call("Fetch", wait=30_000, session=9, session_epoch=1, topics=one(topic))) == [70]


@pytest.mark.parametrize("width", [1, 1100])
def test_a_waiting_fetch_wakes_on_a_write(node, client, width):
    topic = client.create(next(NAMES), width)
    asked = [{"name": topic, "partitions": [{"index": index} for index in range(width)]}]
    with Client(node.port, timeout=20) as consumer:
        waiting = consumer.send("Fetch", wait=30_000, topics=asked)
        # The same request, sent later, has waited and expired by the time of the write.
        assert not any(it["records"] for it in partitions(client.call("Fetch", wait=50, topics=asked)))
        client.produce(topic, GOOD, width - 1)
        assert records(partitions(consumer.receive(waiting))[-1]["records"]) == {0: Record(b"good")}


@pytest.mark.parametrize("row", ["text", {}, {"partitions": 0}], ids=str)
def test_an_invalid_topic_row_is_a_retriable_error(node, client, topic, row):
    put_row(node, f"qk:topiccfg:{topic}", row)
    assert errors(client.call("Metadata", topics=[{"name": topic}])) == [5]
    assert errors(client.call("Fetch", topics=one(topic))) == [0, 56]
    assert errors(client.call("ListOffsets", topics=one(topic))) == [56]
    assert errors(client.call("OffsetCommit", group=topic, topics=one(topic))) == [15]
    assert client.produce(topic, GOOD) == (56, -1)
    assert client.is_closed()
    until(lambda: f"qk:topiccfg:{topic}" in node.log())
    put_row(node, f"qk:topiccfg:{topic}", {"partitions": 9})
    with Client(node.port) as client:
        assert client.produce(topic, GOOD, 8) == (0, 0)
        assert client.values(topic) == []


@pytest.mark.slow
def test_offsets_never_start_again(tmp_path):
    windows = {"QUEEN_KAFKA_DEDUP_WINDOW_SECONDS": "1", "QUEEN_RAFT_TXN_WINDOW_MIN_S": "0"}
    with Node(tmp_path, PARTITION_CLEANUP_DAYS="0", RETENTION_INTERVAL="100", **windows) as node:
        with Client(node.start().port) as client:
            topic = client.create("topic", configs={"retention.ms": "1000"})
            assert client.produce(topic, batch(b"a", b"b", b"c")) == (0, 0)
            until(lambda: client.offset(topic, -2) == 3)
            # A younger partition of a queue that is not a topic shows when cleanup has run.
            options = {"retentionEnabled": True, "retentionSeconds": 1, "dedupWindowSeconds": 1}
            assert node.http("POST", "/api/v1/configure", {"queue": "plain", "options": options})[0] == 200
            assert node.http("POST", "/api/v1/push", {"items": [{"queue": "plain", "partition": "0", "payload": 1}]})[0] == 201
            assert client.offset("plain") == 1
            until(lambda: client.offset("plain") == 0)
            assert (client.offset(topic, -2), client.offset(topic)) == (3, 3)
            assert errors(client.call("Fetch", topics=one(topic))) == [0, 1]
        node.kill()
        with Client(node.start().port) as client:
            assert client.produce(topic, GOOD) == (0, 3)


def test_a_commit_of_minus_two_moves_a_group_to_the_start(client, topic):
    client.produce(topic, GOOD)
    for offset, expected in [(1, 1), (-2, 0)]:
        assert errors(client.call("OffsetCommit", group=topic, topics=one(topic, offset=offset))) == [0]
        assert partitions(client.call("OffsetFetch", group=topic, topics=[{"name": topic, "partitions": [0]}]))[0]["offset"] == expected


def test_a_partition_that_kafka_cannot_see_is_reported(node, client, topic):
    def warning(partition):
        body = json.dumps({"items": [{"queue": topic, "partition": partition, "payload": 1}]}).encode()
        with OPENER.open(node.url + "/api/v1/push", body, timeout=30) as response:
            return response.headers.get("queen-warning", "")

    def explanations():
        rows = node.http("GET", f"/api/v1/resources/partition-lag?queue={topic}&partition=01")[1]["partitions"]
        return [row["explanation"] for row in rows if "cannot see" in row["explanation"]]

    assert errors(client.call("OffsetCommit", group=topic, topics=one(topic, offset=0))) == [0]
    assert ["cannot see" in warning(name) for name in ("0", "Default", "01", "999")] == [False, True, True, True]
    until(explanations)


def test_a_half_closed_connection_gets_no_response_out_of_order(node, topic):
    with Client(node.port) as client:
        client.send("Fetch", wait=30_000, topics=one(topic))
        client.send("ApiVersions")
        client.socket.shutdown(socket.SHUT_WR)
        assert client.is_closed()

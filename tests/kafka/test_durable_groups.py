"""Groups across restarts and leader changes, offsets without a commit, and the newer group requests."""

import os
import signal
import struct

import pytest
from clients import (
    JWT,
    consumer,
    create_topic,
    producer,
    send,
    take,
    token,
    unique,
    values,
)
from control import connect, restart
from nodes import HOST, Cluster, Node, until
from wire import Client, Transactional, batch, errors, one, partitions

UNKNOWN_MEMBER, ILLEGAL_GENERATION, REBALANCING, FENCED_INSTANCE = 25, 22, 27, 82
COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR = 15, 16


@pytest.fixture
def node(apache, tmp_path):
    """A node that no other test uses, or the control."""
    if apache:
        yield apache
    else:
        with Node(tmp_path) as started:
            yield started.start()


@pytest.fixture
def group():
    return unique("group")


def subscription(topic):
    return [{"metadata": struct.pack(">hih", 0, 1, len(topic)) + topic.encode()}]


def identity(group, joined):
    assert joined["error"] == 0
    return {"group": group, "generation": joined["generation"], "member": joined["member"]}


def join(client, group, assignment=b"share", **fields):
    """Becomes the only member."""
    member = identity(group, client.call("JoinGroup", 5 if "instance" in fields else 3, group=group, **{"protocols": [{}]} | fields))
    assert client.call("SyncGroup", **member, assignments=[{"member": member["member"], "assignment": assignment}])["error"] == 0
    return member


def beat(client, member, **fields):
    return client.call("Heartbeat", **member, **fields)["error"]


def rows(node):
    status, body = node.http("POST", "/api/v1/kv", [{"op": "getPrefix", "ns": "queen-kafka", "prefix": "qk:", "keysOnly": True}])
    assert status == 200, body
    return [row["key"] for row in body["results"][0]["rows"] if row["key"].split(":")[1] in ("members", "chunk", "start")]


@pytest.mark.parametrize("size", [5, 1_000_000])
@pytest.mark.control
def test_a_stable_group_survives_a_restart(node, apache, group, size):
    assignment = (bytes(range(256)) * 4000)[:size]
    with connect(node) as client:
        topic = client.create(unique("topic"))
        metadata = subscription(topic)[0]["metadata"] + struct.pack(">i", size) + assignment[::-1]
        member = join(client, group, assignment, protocols=[{"metadata": metadata}])
        before = client.call("DescribeGroups", groups=[group])
    with restart(node) as client:
        assert {"group": group, "kind": "consumer", "state": "Stable"} in client.call("ListGroups")["groups"]
        assert client.call("DescribeGroups", groups=[group]) == before
        assert (beat(client, member), client.call("SyncGroup", **member)["assignment"] == assignment) == (0, True)
        assert errors(client.call("OffsetCommit", **member, topics=one(topic))) == [0]
        assert errors(client.call("OffsetCommit", group=group, topics=one(topic))) == [UNKNOWN_MEMBER]
        assert errors(client.call("DeleteGroups", groups=[group])) == [68]
        assert client.call("LeaveGroup", 0, group=group, member=member["member"])["error"] == 0
        assert apache or rows(node) == [f"qk:members:{group}", f"qk:start:{group}/{topic}"]


@pytest.mark.control
@pytest.mark.differs("Kafka stores a group only when it is stable or empty.")
def test_a_member_that_left_stays_gone_and_generations_continue(node, group, apache):
    with connect(node) as client:
        topic, old = client.create(unique("topic")), join(client, group)
        assert client.call("LeaveGroup", 0, group=group, member=old["member"])["error"] == 0
    with restart(node) as client:
        assert beat(client, old) == UNKNOWN_MEMBER
        unassigned = identity(group, client.call("JoinGroup", 3, group=group, protocols=[{}]))
        assert unassigned["generation"] > old["generation"]
    with restart(node) as client:
        if apache:
            assert beat(client, unassigned) == UNKNOWN_MEMBER
            return
        new = join(client, group, member=unassigned["member"], protocols=[{"metadata": b"changed"}])
        assert new["generation"] == unassigned["generation"] + 1
        codes = [errors(client.call("OffsetCommit", **it, topics=one(topic))) for it in (old, unassigned, new)]
        assert codes == [[UNKNOWN_MEMBER], [ILLEGAL_GENERATION], [0]]


@pytest.mark.control
@pytest.mark.differs("Kafka stores a group only when it is stable or empty.")
def test_a_rebalance_for_a_member_that_left_continues(node, group, apache):
    with connect(node) as client, connect(node) as other:
        first = join(client, group)
        sent = other.send("JoinGroup", 3, group=group, protocols=[{}])
        until(lambda: beat(client, first) == REBALANCING)
        first = join(client, group, member=first["member"])
        second = identity(group, other.receive(sent))
        assert other.call("LeaveGroup", 0, group=group, member=second["member"])["error"] == 0
    with restart(node) as client:
        if apache:
            assert (beat(client, first), beat(client, second)) == (0, 0)
            return
        assert (beat(client, first), beat(client, second)) == (REBALANCING, UNKNOWN_MEMBER)
        assert join(client, group, member=first["member"])["generation"] == first["generation"] + 1


@pytest.mark.control
def test_a_replaced_static_member_stays_fenced(node, group):
    with connect(node) as client:
        old = join(client, group, instance="worker")
        new = identity(group, client.call("JoinGroup", 5, group=group, instance="worker", protocols=[{}]))
    with restart(node) as client:
        assert [beat(client, it, instance="worker") for it in (old, new)] == [FENCED_INSTANCE, 0]


def test_a_loaded_member_expires_and_a_deleted_group_leaves_no_rows(node):
    with Client(node.port) as client:
        member = join(client, "g", session=6000, protocols=subscription(client.create("topic")))
    with restart(node) as client:
        assert beat(client, member) == 0
        assert rows(node) == ["qk:members:g", "qk:start:g/topic"]
        until(lambda: node.http("GET", "/api/v1/kv/queen-kafka/qk:members:g")[1]["value"]["group"]["members"] == [])
    with restart(node) as client:
        assert beat(client, member) == UNKNOWN_MEMBER
        assert errors(client.call("DeleteGroups", groups=["g"])) == [0]
        assert rows(node) == []


def test_a_member_joins_a_node_whose_disk_is_full(node):
    with Client(node.port) as client:
        topic, member = client.create("topic"), join(client, "g")
    node.settings |= {"QUEEN_RAFT_DISK_HIGH_PCT": "1", "QUEEN_RAFT_DISK_LOW_PCT": "1"}
    with restart(node) as client:
        until(lambda: node.http("POST", "/api/v1/push", {"items": [{"queue": topic, "payload": 1}]})[0] == 507)
        member = join(client, "g", member=member["member"])
        assert errors(client.call("OffsetCommit", **member, topics=one(topic))) == [0]
        assert rows(node) == []


def test_each_leader_continues_from_the_last(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start().wait_for_version()
        member = {"generation": 0, "member": ""}
        for step in range(4):
            with Client(cluster.leader().port) as client:
                until(lambda: client.call("DescribeGroups", groups=["g"])["groups"][0]["error"] == 0)
                assert step == 0 or beat(client, member) == 0
                member = join(client, "g", member=member["member"], protocols=[{"metadata": b"%d" % step}])
                assert member["generation"] == step + 1
            cluster.transfer()


@pytest.mark.slow
def test_a_deposed_leader_changes_no_group(tmp_path):
    def header():
        return successor.http("GET", "/api/v1/kv/queen-kafka/qk:members:g")[1]

    with Cluster(tmp_path) as cluster:
        cluster.start().wait_for_version()
        old = cluster.leader()
        with Client(old.port) as late:
            member = join(late, "g")
            old.process.send_signal(signal.SIGSTOP)
            os.waitpid(old.process.pid, os.WUNTRACED)
            sent = late.send("LeaveGroup", 0, group="g", member=member["member"])
            others = [node for node in cluster.nodes if node is not old]
            successor = until(lambda: next((it for it in others if (health := it.health()) and health["raft"]["role"] == "leader"), None))
            with Client(successor.port) as client:
                until(lambda: beat(client, member) == 0)
                member = join(client, "g", member=member["member"], protocols=[{"metadata": b"changed"}])
                written = header()
                old.process.send_signal(signal.SIGCONT)
                assert late.receive(sent)["error"] in (COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR)
                assert (header(), written["value"]["group"]["generation"], beat(client, member)) == (written, 2, 0)


@pytest.mark.slow
def test_a_standby_has_groups_of_its_own_and_rejects_their_commits(tmp_path):
    def site(node, **settings):
        peers = f"1={HOST}:{node.raft_port}/{HOST}:{node.http_port}"
        node.settings |= {"QUEEN_RAFT_REPLICATOR": "openraft", "QUEEN_RAFT_NODE_ID": "1", "QUEEN_RAFT_PEERS": peers}
        node.settings |= {"QUEEN_RAFT_TOKEN": f"the Raft token of {node.port}", **settings}
        return Client(node.start().port)

    def header(node):
        return node.http("GET", "/api/v1/kv/queen-kafka/qk:members:g")[1]["value"]

    secret = "the link token of the source"
    with Node(tmp_path / "source") as source, Node(tmp_path / "standby") as standby:
        link = {"QUEEN_LINK_STANDBY": "true", "QUEEN_LINK_SOURCE": f"{HOST}:{source.raft_port}", "QUEEN_LINK_SOURCE_TOKEN": secret}
        with site(source, QUEEN_LINK_TOKEN=secret) as writer, site(standby, **link) as client:
            until(lambda: (raft := source.health()["raft"])["clusterVersion"] == raft["kinds"])
            topic, foreign = writer.create("topic", 1), join(writer, "g")
            writer.produce(topic, batch(b"read", b"unread"))
            assert errors(writer.call("OffsetCommit", **foreign, topics=one(topic, offset=1))) == [0]
            until(lambda: client.committed("g", topic) == [(0, 1)])
            # A switchover may be in progress, so the standby tells the primary's member to retry for 30 s.
            assert beat(client, foreign) == NOT_COORDINATOR
            until(lambda: beat(client, foreign) == UNKNOWN_MEMBER)
            with consumer(standby.bootstrap, "g") as reader:
                reader.subscribe([topic])
                assert values(take(reader, 1)) == [b"unread"]
            until(lambda: client.call("DescribeGroups", groups=["g"])["groups"][0]["members"] == [])
            member = join(client, "g")
            assert errors(client.call("OffsetCommit", **member, topics=one(topic, offset=2))) == [NOT_COORDINATOR]
            assert (beat(client, member), client.committed("g", topic), header(standby)) == (0, [(0, 1)], header(source))


def test_grants_apply_to_the_members_from_before_a_restart(tmp_path):
    def log_in(client, argument):
        client.call("SaslHandshake")
        assert client.call("SaslAuthenticate", data=f"\0user\0{token(node, argument)}".encode())["error"] == 0

    with Node(tmp_path, **JWT) as node:
        with Client(node.start().port) as client:
            log_in(client, "--role=admin")
            join(client, "g", protocols=subscription(client.create("orders")))
        with restart(node) as client:
            log_in(client, "--grant=consume queue=commands")
            assert client.call("JoinGroup", 3, group="g", protocols=subscription("commands"))["error"] == 30
            assert client.call("ListGroups")["groups"] == []


@pytest.mark.differs("Kafka has no offset for a partition without a commit.")
def test_a_default_consumer_gets_what_arrived_while_it_was_down(broker):
    topic, group = create_topic(broker.bootstrap, 1024), unique("group")
    source = producer(broker.bootstrap)
    send(source, topic, [b"old"], partition=1000)
    with consumer(broker.bootstrap, group, auto_offset_reset="latest", enable_auto_commit=True) as member:
        member.subscribe([topic])

        def has_read():
            send(source, topic, [b"first"])
            return member.consume(100, 0.2)

        until(has_read)
    for index in range(1, 101):
        source.produce(topic, b"meanwhile", partition=index)
    assert source.flush(60) == 0
    with consumer(broker.bootstrap, group, auto_offset_reset="latest") as member:
        member.subscribe([topic])
        seen = []
        until(lambda: seen.extend(values(take(member, 1))) or seen.count(b"meanwhile") == 100)
        assert b"old" not in seen


@pytest.mark.control
@pytest.mark.differs("Kafka has no offset for a partition without a commit.")
def test_which_partitions_answer_their_start(client, apache):
    topic = group = client.create(unique("topic"))
    start = -1 if apache else 0

    def offsets():
        return [offset for _, offset in client.committed(group, topic, range(5))]

    client.produce(topic, batch(b"before the group"), 0)
    member = join(client, group, protocols=subscription(topic))
    for index in (1, 2):
        client.produce(topic, batch(b"before the first commit"), index)
    assert offsets() == [-1] * 5
    assert errors(client.call("OffsetCommit", **member, topics=one(topic, index=1, offset=1))) == [0]
    assert offsets() == [-1, 1, start, start, -1]
    client.call("LeaveGroup", 0, group=group, member=member["member"])
    assert offsets() == [-1, 1, start, -1, -1]
    assert set(errors(client.call("OffsetDelete", group=group, topics=one(topic, index=1)))) == {0}
    assert offsets() == [-1] * 5


@pytest.mark.control
def test_a_session_of_thirty_minutes(client):
    codes = [client.call("JoinGroup", 3, group=unique("g"), session=it, protocols=[{}])["error"] for it in (1_800_000, 1_800_001)]
    assert codes == [0, 26]


@pytest.mark.parametrize("offset", [3, 2**63 - 1])
@pytest.mark.control
def test_a_commit_beyond_the_end(node, apache, offset):
    with connect(node) as client:
        topic = client.create(unique("topic"))
        client.produce(topic, batch(b"0"))
        assert errors(client.call("OffsetCommit", group="plain", topics=one(topic, offset=offset))) == [0]
        writer = Transactional(client, "id")
        assert (writer.commit_offset("staged", topic, offset), writer.end()) == (0, 0)
    with restart(node) as client:
        assert [client.committed(group, topic) for group in ("plain", "staged")] == [[(0, offset)]] * 2
        if apache:
            return
        assert node.http("GET", f"/api/v1/pop/queue/{topic}?consumerGroup=plain")[0] == 204
        assert {row["totalLag"] for row in node.http("GET", "/api/v1/consumer-groups")[1]} == {0}
        for path in (f"resources/partition-lag?queue={topic}", f"resources/queues/{topic}", "consumer-groups/plain", f"messages?queue={topic}"):
            assert node.http("GET", f"/api/v1/{path}")[0] == 200
        client.produce(topic, batch(b"1", b"2", b"3"))
        status, body = node.http("GET", f"/api/v1/pop/queue/{topic}?consumerGroup=plain&batch=9")
        assert ([it["offset"] for it in body["messages"]] if status == 200 else []) == ([3] if offset == 3 else [])
        position = {"queue": topic, "partition": "0", "consumerGroup": "http", "offset": 9}
        assert "beyond the end" in str(node.http("POST", "/api/v1/transaction", {"positions": [position]})[1])


def test_completed_retention_with_a_commit_beyond_the_end(tmp_path):
    with Node(tmp_path, RETENTION_INTERVAL="100") as node, Client(node.start().port) as client:
        topic = client.create("topic")
        options = {"retentionEnabled": True, "completedRetentionSeconds": 1}
        assert node.http("POST", "/api/v1/configure", {"queue": topic, "options": options})[0] == 200
        client.produce(topic, batch(b"a"))
        assert errors(client.call("OffsetCommit", group="g", topics=one(topic, offset=9))) == [0]
        until(lambda: client.offset(topic, -2) == 1)
        assert (client.produce(topic, batch(b"b")), client.committed("g", topic)) == ((0, 1), [(0, 9)])


@pytest.mark.parametrize("version", [4, 5, 6])
@pytest.mark.control
def test_find_coordinator_with_several_keys(broker, client, version):
    found = client.call("FindCoordinator", version, keys=["a", "b"])["coordinators"]
    assert [(it["key"], it["port"], it["error"]) for it in found] == [("a", broker.port, 0), ("b", broker.port, 0)]
    assert errors(client.call("FindCoordinator", version, kind=2, keys=["a"])) == [42]


@pytest.mark.parametrize("version", [8, 9])
@pytest.mark.control
@pytest.mark.differs("Kafka accepts an empty group ID.")
def test_offset_fetch_with_several_groups(client, version, apache):
    topic = client.create(unique("topic"))
    client.call("OffsetCommit", group=topic, topics=one(topic, metadata="note"))
    asked = [{"name": topic, "partitions": [0]}]
    groups = [{"group": topic, "topics": None}, {"group": "absent", "topics": asked}, {"group": "", "topics": asked}]
    found = client.call("OffsetFetch", version, groups=groups)["groups"]
    results = [(group["error"], [(it["offset"], it["metadata"]) for it in partitions(group)]) for group in found]
    assert results == [(0, [(0, "note")]), (0, [(-1, "")]), (0, [(-1, "")]) if apache else (24, [])]


@pytest.mark.control
def test_fields_of_the_newest_group_requests(client):
    group = unique("group")
    joined = client.call("JoinGroup", 9, group=group, instance="worker", protocols=[{}], reason="starting")
    member = identity(group, joined)
    assert client.call("SyncGroup", 5, **member, kind="consumer", protocol="sticky")["error"] == 23
    synced = client.call("SyncGroup", 5, **member, kind="consumer", protocol="range")
    assert [(it["kind"], it["protocol"]) for it in (joined, synced)] == [("consumer", "range")] * 2
    described, absent = client.call("DescribeGroups", 6, groups=[group, "absent"])["groups"]
    assert (described["members"][0]["instance"], absent["error"]) == ("worker", 69)
    listed = [[it["type"] for it in client.call("ListGroups", 5, types=[kind])["groups"] if it["group"] == group] for kind in ("Classic", "share")]
    assert listed == [["classic"], []]
    assert errors(client.call("LeaveGroup", 5, group=group, members=[{"instance": "worker", "reason": "done"}])) == [0, 0]

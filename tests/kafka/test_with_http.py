"""Kafka clients beside HTTP: deleted groups, records of earlier releases, and deleting what every group has consumed."""

import base64
import struct
from contextlib import contextmanager

import pytest
from clients import JWT, token
from nodes import Node, until
from wire import Client, batch, errors, one, partitions, records

TOPIC_AUTHORIZATION_FAILED = 29


@pytest.fixture
def node(tmp_path):
    with Node(tmp_path, RETENTION_INTERVAL="50") as started:
        yield started.start()


def group_rows(node):
    status, body = node.http("POST", "/api/v1/kv", [{"op": "getPrefix", "ns": "queen-kafka", "prefix": "qk:", "keysOnly": True}])
    assert status == 200, body
    return {row["key"] for row in body["results"][0]["rows"] if not row["key"].startswith("qk:topiccfg:")}


def commit(client, topic, offset, **member):
    assert errors(client.call("OffsetCommit", **member, topics=one(topic, offset=offset))) == [0]


def join(client, group, *topics, padding=0):
    """Becomes the only member, and commits in the topics. Padding makes the group large enough for chunks."""
    names = b"".join(struct.pack(">h", len(topic)) + topic.encode() for topic in topics)
    metadata = struct.pack(">hi", 0, len(topics)) + names + bytes(padding)
    joined = client.call("JoinGroup", 3, group=group, protocols=[{"metadata": metadata}])
    member = {"group": group, "generation": joined["generation"], "member": joined["member"]}
    assert (joined["error"], client.call("SyncGroup", **member)["error"]) == (0, 0)
    for topic in topics:
        commit(client, topic, 0, **member)
    return member


def leave(client, member):
    assert client.call("LeaveGroup", 0, group=member["group"], member=member["member"])["error"] == 0


def delete_group(node, path):
    assert node.http("DELETE", f"/api/v1/consumer-groups/{path}")[0] == 200


@pytest.mark.parametrize("last", ["g", "g/queues/b"])
def test_a_group_deleted_over_http_leaves_nothing(node, last):
    with Client(node.port) as client:
        topics = client.create("a"), client.create("b")
        first = join(client, "g", *topics)
        join(client, "g/a", "a")
        until(lambda: {"qk:group:g", "qk:group:g/a"} <= group_rows(node))
        leave(client, first)
        before = group_rows(node)
        delete_group(node, "g?deleteMetadata=false")
        delete_group(node, "g/queues/a")
        assert group_rows(node) == before - {"qk:start:g/a"}
        delete_group(node, last)
        assert group_rows(node) == {"qk:group:g/a", "qk:members:g/a", "qk:start:g/a/a"}
        assert [group["group"] for group in client.call("ListGroups")["groups"]] == ["g/a"]
        assert join(client, "g", "a")["generation"] == first["generation"]


def test_a_commit_just_before_the_deletion_does_not_bring_the_group_back(node):
    with Client(node.port) as client:
        topic = client.create("a")
        commit(client, topic, 0, group="g")
        delete_group(node, "g")
        commit(client, topic, 0, group="later")
        until(lambda: "qk:group:later" in group_rows(node))
        assert group_rows(node) == {"qk:group:later"}


def test_running_members_outlive_a_deletion_and_stored_ones_do_not(node):
    with Client(node.port) as client:
        member = join(client, "g", client.create("a"), padding=100_000)
        delete_group(node, "g")
        until(lambda: "qk:members:g" in group_rows(node))
        assert any(key.startswith("qk:chunk:") for key in group_rows(node))
    node.kill()
    with Client(node.start().port) as client:
        assert client.call("Heartbeat", **member)["error"] == 0
    node.kill()
    delete_group(node.start(), "g")
    assert group_rows(node) == set()


def test_an_unmarked_record_of_an_idempotent_producer_is_fetched_and_compacted(node):
    """The payloads and the first two IDs are what a release with cluster version 7 stored."""
    stored = [("k4611686018427387904.0.0", "name"), ("k4611686018427387904.0.1", None), ("k1.2", None), (None, None)]
    items = [{"queue": "old", "partition": "0", "transactionId": name, "payload": {"k": "user", "v": value}} for name, value in stored]
    assert node.http("POST", "/api/v1/push", {"items": items})[0] == 201
    key, plain = base64.b64decode("user"), (None, b'{"k": "user", "v": null}')
    with Client(node.port) as client:

        def fetched():
            [result] = partitions(client.call("Fetch", topics=one("old")))
            return [(record.key, record.value) for record in records(result["records"]).values()]

        assert fetched() == [(key, base64.b64decode("name")), (key, None), plain, plain]
        assert node.http("POST", "/api/v1/configure", {"queue": "old", "options": {"compaction": True}})[0] == 200
        until(lambda: fetched() == [(key, None), plain, plain])


@contextmanager
def logged_in(node, argument):
    with Client(node.port) as client:
        client.call("SaslHandshake")
        assert client.call("SaslAuthenticate", data=f"\0user\0{token(node, argument)}".encode())["error"] == 0
        yield client


def delete_records(client, topic, offset):
    """The error code and the new start."""
    [result] = partitions(client.call("DeleteRecords", topics=one(topic, offset=offset)))
    return result["error"], result["start"]


def test_a_read_write_token_deletes_only_what_every_group_has_consumed(tmp_path):
    refused = (TOPIC_AUTHORIZATION_FAILED, -1)
    with Node(tmp_path, **JWT) as node, logged_in(node.start(), "--role=read-write") as client:
        topic, foreign = client.create("app-counts-repartition"), client.create("orders")
        assert client.produce(topic, batch(*[b"x"] * 6)) == (0, 0)
        assert delete_records(client, topic, 1) == refused
        commit(client, topic, 4, group="app")
        # This group has subscribed, but has no offset in partition 0.
        assert errors(client.call("OffsetCommit", group="audit", topics=one(topic, index=1))) == [0]
        assert delete_records(client, topic, 1) == refused
        commit(client, topic, 2, group="audit")
        assert [delete_records(client, topic, offset) for offset in (-1, 3, 2)] == [refused, refused, (0, 2)]
        commit(client, topic, 6, group="audit")
        for argument in ("--role=read-only", "--role=write-only", "--grant=consume queue=app-*"):
            with logged_in(node, argument) as other:
                assert delete_records(other, topic, 4) == refused
        assert [delete_records(client, topic, offset) for offset in (5, 4)] == [refused, (0, 4)]
        with logged_in(node, "--grant=manage queue=app-*") as other:
            assert [delete_records(other, name, -1) for name in (foreign, topic)] == [refused, (0, 6)]


def metric(node, series):
    lines = node.http("GET", "/metrics/prometheus")[1].splitlines()
    return next((float(line.split()[-1]) for line in lines if line.startswith(series)), None)


def test_fetched_and_committed_records_are_counted_once(node):
    with Client(node.port) as client:
        topic = client.create("counted", 1)
        client.produce(topic, batch(*[b"1"] * 30))
        # Too few bytes are there, so the node reads them before and after its wait.
        assert len(client.values(topic, min_bytes=100_000, wait=20)) == 30
        for offset in (10, 30, 30, 99):
            commit(client, topic, offset, group="g")
    names = ("delivered", "completed")
    assert [metric(node, f'queen_queue_{name}_messages_total{{queue="{topic}"') for name in names] == [30, 30]

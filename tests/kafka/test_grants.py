"""A narrow grant reaches no consumer group of another queue, with any request."""

import base64
import json
import socket
import struct
from contextlib import ExitStack

import pytest
from clients import JWT, token
from nodes import HOST, Node, until
from wire import Client, Transactional, batch, errors, one

TOPIC, GROUP = 29, 30
TRANSACTIONS = "write kv=queen-kafka key=qk:txn:*"
NARROW = ["consume queue=commands partition={sub}", "consume queue=commands partition=0", "consume queue=commands"]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Node(tmp_path_factory.mktemp("grants"), **JWT) as node:
        yield node.start()


@pytest.fixture
def connect(node):
    with ExitStack() as stack:

        def logged_in(*grants):
            arguments = [f"--grant={grant}" for grant in grants] or ["--role=admin"]
            client = stack.enter_context(Client(node.port))
            client.call("SaslHandshake")
            assert client.call("SaslAuthenticate", data=f"\0user\0{token(node, *arguments)}".encode())["error"] == 0
            return client

        admin = logged_in()
        admin.call("CreateTopics", topics=[{"name": "orders"}, {"name": "commands"}])
        yield logged_in


def subscription(*topics):
    names = b"".join(struct.pack(">h", len(topic)) + topic.encode() for topic in topics)
    return [{"metadata": struct.pack(">hi", 0, len(topics)) + names}]


def join(client, group, *topics):
    joined = client.call("JoinGroup", group=group, instance="worker", protocols=subscription(*topics))
    member = {"group": group, "generation": joined["generation"], "member": joined["member"]}
    assert (joined["error"], client.call("SyncGroup", **member)["error"]) == (0, 0)
    return member


def listed(client):
    return {group["group"] for group in client.call("ListGroups")["groups"]}


def assert_unreachable(client, group):
    assert group not in listed(client)
    producer = Transactional(client, "t")
    assert producer.commit_offset(group, "commands", 0) == GROUP
    for name, fields in [
        ("DescribeGroups", {"groups": [group]}),
        ("DeleteGroups", {"groups": [group]}),
        ("JoinGroup", {"group": group, "instance": "worker", "protocols": subscription("commands")}),
        ("JoinGroup", {"group": group, "instance": "worker", "protocols": subscription("orders")}),
        ("JoinGroup", {"group": group, "instance": "worker", "protocols": subscription()}),
        ("JoinGroup", {"group": group, "instance": "worker", "protocols": [{}]}),
        ("OffsetCommit", {"group": group, "topics": one("commands")}),
        ("OffsetDelete", {"group": group, "topics": one("orders")}),
    ]:
        assert set(errors(client.call(name, **fields))) == {GROUP}, (name, fields)
    assert client.committed(group, "orders") == [(TOPIC, -1)]
    assert client.call("OffsetFetch", group=group, topics=None)["topics"] == []


@pytest.mark.parametrize("number", range(len(NARROW)))
def test_the_group_of_another_queue_is_out_of_reach(connect, number):
    group, worker, narrow = f"billing{number}", connect("consume queue=orders"), connect(NARROW[number], TRANSACTIONS)
    member = join(worker, group, "orders")
    assert set(errors(worker.call("OffsetCommit", **member, topics=one("orders")))) == {0}
    assert_unreachable(narrow, group)
    for name, fields in [
        ("LeaveGroup", {"group": group, "members": [{"instance": "worker"}]}),
        ("LeaveGroup", {"group": group, "members": [{"member": member["member"]}]}),
        ("Heartbeat", member),
        ("SyncGroup", member),
    ]:
        assert narrow.call(name, **fields)["error"] == GROUP, name
    assert worker.call("Heartbeat", **member)["error"] == 0
    assert group in listed(worker)
    assert len(worker.call("DescribeGroups", groups=[group])["groups"][0]["members"]) == 1

    assert set(errors(worker.call("LeaveGroup", group=group, members=[{"instance": "worker"}]))) == {0}
    assert_unreachable(narrow, group)
    assert group in listed(worker)
    join(worker, group, "orders")


def test_a_grant_that_names_a_group_may_use_it_for_another_topic(connect):
    assert set(errors(connect().call("OffsetCommit", group="shared", topics=one("orders")))) == {0}
    join(connect("consume queue=commands group=shared"), "shared", "commands")


def test_a_token_for_one_partition_commits_but_neither_joins_nor_subscribes(node, connect):
    device = connect("consume queue=commands partition=0")
    assert device.call("JoinGroup", group="devices", protocols=subscription("commands"))["error"] == GROUP
    for _ in range(2):
        assert set(errors(device.call("OffsetCommit", group="devices", topics=one("commands")))) == {0}
    assert device.committed("devices", "commands") == [(0, 0)]
    _, groups = node.http("GET", "/api/v1/consumer-groups", token=token(node, "--role=admin"))
    assert [group["subscriptionCreatedAt"] for group in groups if group["name"] == "devices"] == [None]


def test_a_producer_for_one_partition_does_not_turn_deduplication_on(node, connect):
    admin = token(node, "--role=admin")
    node.http("POST", "/api/v1/configure", {"queue": "repeats", "options": {"dedupWindowSeconds": 0}}, admin)
    device = connect("produce queue=repeats partition=0")
    assert device.produce("repeats", batch(b"v", sequence=(7, 0, 0)))[0] == TOPIC
    assert device.produce("repeats", batch(b"v")) == (0, 0)
    assert node.http("GET", "/api/v1/resources/queues/repeats", token=admin)[1]["options"]["dedupWindowSeconds"] == 0


def test_a_login_is_not_refused_for_good_while_the_provider_is_down(tmp_path):
    with socket.socket() as closed:
        closed.bind((HOST, 0))
        url = f"http://{HOST}:{closed.getsockname()[1]}/keys"
        settings = {"JWT_ENABLED": "true", "JWT_ALGORITHM": "RS256", "JWT_JWKS_URL": url, "JWT_AUDIENCE": "queen"}
        with Node(tmp_path, **settings) as node, Client(node.start().port) as client:
            header = base64.urlsafe_b64encode(json.dumps({"alg": "RS256", "kid": "new"}).encode()).rstrip(b"=")
            client.call("SaslHandshake")
            client.send("SaslAuthenticate", data=b"\0user\0" + header + b".e30.c2ln")
            assert client.is_closed()
            until(lambda: "cannot load the identity provider's keys" in node.log())

"""Default retention waits for a group that has a member and has not committed."""

import struct

from nodes import Node, until
from wire import Client, errors


def push_and_consume(node, queue):
    assert node.http("POST", "/api/v1/push", {"items": [{"queue": queue, "partition": "0", "payload": 1}]})[0] == 201
    assert node.http("GET", f"/api/v1/pop/queue/{queue}?autoAck=true")[0] == 200


def retained(node, queue):
    return node.http("GET", f"/api/v1/resources/queues/{queue}")[1]["totals"]["total"]


def join(client, topic, session):
    """Becomes the only member of the group that has the topic's name."""
    subscription = struct.pack(">hih", 0, 1, len(topic)) + topic.encode() + struct.pack(">i", -1)
    joined = client.call("JoinGroup", 3, group=topic, session=session, protocols=[{"metadata": subscription}])
    assert client.call("SyncGroup", group=topic, generation=joined["generation"], member=joined["member"])["error"] == 0
    return joined["member"]


def test_a_member_holds_messages_until_it_leaves_or_expires(tmp_path):
    with Node(tmp_path, QUEEN_DEFAULT_CONSUMED_RETENTION_S="1", RETENTION_INTERVAL="20") as node:
        members = {}
        with Client(node.start().port) as client:
            for topic, session in [("leaves", 120_000), ("expires", 6000)]:
                assert node.http("POST", "/api/v1/configure", {"queue": topic})[0] == 200
                members[topic] = join(client, topic, session)
                push_and_consume(node, topic)
        node.kill()
        push_and_consume(node.start(), "probe")
        until(lambda: retained(node, "probe") == 0)
        assert retained(node, "leaves") == 1
        [usage] = [it for it in node.http("GET", "/api/v1/resources/usage")[1]["queues"] if it["queue"] == "leaves"]
        assert ("group", "leaves") in [(part["heldBy"], part.get("name")) for part in usage["parts"]]
        with Client(node.port) as client:
            assert len(client.values("leaves")) == 1
            assert errors(client.call("LeaveGroup", 2, group="leaves", member=members["leaves"])) == [0]
        until(lambda: retained(node, "leaves") + retained(node, "expires") == 0)

"""Kafka members in the list of workers."""

from nodes import Node, until
from test_default_retention import join
from wire import Client


def test_a_group_with_a_member_has_unknown_workers(tmp_path):
    with Node(tmp_path) as node, Client(node.start().port) as client:
        for topic in ["joined", "idle"]:
            item = {"queue": topic, "partition": "0", "payload": 1}
            assert node.http("POST", "/api/v1/push", {"items": [item]})[0] == 201
            assert node.http("GET", f"/api/v1/pop/queue/{topic}?consumerGroup={topic}&autoAck=true")[0] in (200, 204)
        join(client, "joined", 120_000)

        def live():
            groups = node.http("GET", "/api/v1/resources/workers")[1]["groups"]
            return {it["consumerGroup"]: it["liveWorkers"] for it in groups}

        until(lambda: live()["idle"] == 0, 90)
        until(lambda: live()["joined"] != 1)
        assert live() == {"joined": None, "idle": 0}

"""Every request that stores a message where no Kafka client reads it gets a warning."""

import json
import urllib.request
import uuid

import pytest
from clients import producer, send, unique
from nodes import OPENER, until

WARNING = 'Kafka clients cannot see partition "{}" of "{}": they read partitions 0 to 3'


def timer(place, **fields):
    return {"op": "schedule", "timerKey": unique("key"), "txn": unique("id"), "payload": 1, **place, **(fields or {"delayMs": 0})}


def leased(node):
    """A message of a new queue."""
    queue = unique("source")
    assert node.http("POST", "/api/v1/push", {"items": [{"queue": queue, "payload": 1}]})[0] == 201
    return queue, node.http("GET", f"/api/v1/pop/queue/{queue}")[1]["messages"][0]


def push(_, place):
    return "/api/v1/push", {"items": [{**place, "payload": 1}]}


def single_timer(_, place):
    return "/api/v1/timers", [timer(place)]


def cron_timer(_, place):
    return "/api/v1/timers", [timer(place, cron="0 9 * * MON")]


def timer_in_transaction(_, place):
    return "/api/v1/transaction", {"operations": [], "timers": [timer(place)]}


def push_in_batch(_, place):
    return "/api/v1/transaction/batch", {"transactions": [{"operations": [{"type": "push", "items": [{**place, "payload": 1}]}]}]}


def link(node, place):
    queue, message = leased(node)
    source = {"queue": queue, "offset": 0, "transactionId": message["transactionId"]}
    return "/api/v1/transaction", {"operations": [{"type": "link", **place, "from": source}]}


def stream_cycle(node, place):
    queue, message = leased(node)
    query = node.http("POST", "/streams/v1/queries", {"name": queue, "source_queue": queue, "config_hash": "h"})[1]
    return "/streams/v1/cycle", {"query_id": query["query_id"], "partition_id": message["partitionId"], "push_items": [{**place, "payload": 1}]}


def replay(node, place):
    queue, message = leased(node)
    ack = {name: message[name] for name in ("transactionId", "partitionId", "leaseId")}
    assert node.http("POST", "/api/v1/ack", {**ack, "status": "dlq"})[0] == 200
    [letter] = node.http("GET", f"/api/v1/dlq?queue={queue}")[1]["messages"]
    return f"/api/v1/dlq/{letter['id']}/replay", place


def imported(node, place):
    queue, export = place["queue"], str(uuid.uuid4())
    header = {"type": "export", "version": 1, "id": export, "queue": queue, "all": True}
    header |= {"exportedAt": "2026-01-01T00:00:00Z", "options": {}, "groups": []}
    assert node.http("POST", "/api/v1/imports", header)[0] == 200
    line = {"type": "message", "partition": place.get("partition", "Default"), "transactionId": export, "payload": 1}
    return f"/api/v1/imports/{export}/lines?queue={queue}&to=1", line


def warnings(node, path, body):
    request = urllib.request.Request(node.url + path, json.dumps(body).encode(), {"content-type": "application/json"})
    with OPENER.open(request, timeout=30) as response:
        return response.headers.get_all("queen-warning", [])


@pytest.mark.parametrize("way", [push, single_timer, cron_timer, timer_in_transaction, push_in_batch, link, stream_cycle, replay, imported])
def test_a_hidden_partition_gets_a_warning(queen, client, way):
    topic = client.create(unique("topic"))
    assert queen.http("GET", f"/api/v1/pop/queue/{topic}?consumerGroup=over-http")[0] == 204
    assert warnings(queen, *way(queen, {"queue": topic})) == [WARNING.format("Default", topic)]
    assert warnings(queen, *way(queen, {"queue": topic, "partition": "4"})) == [WARNING.format("4", topic)]
    assert warnings(queen, *way(queen, {"queue": topic, "partition": "3"})) == []
    assert warnings(queen, *way(queen, {"queue": unique("queue")})) == []


@pytest.mark.parametrize("way", [push, single_timer, cron_timer, timer_in_transaction, push_in_batch, link, stream_cycle])
def test_a_message_without_a_partition_is_refused_if_only_kafka_clients_read(queen, client, way):
    topic = client.create(unique("topic"))
    assert "Name a partition from 0 to 3" in json.dumps(queen.http("POST", *way(queen, {"queue": topic})))
    assert queen.http("GET", f"/api/v1/resources/queues/{topic}")[1]["totals"]["total"] == 0
    assert queen.http("GET", f"/api/v1/timers/{topic}")[1]["rows"] == []


def test_a_timer_that_is_older_than_its_topic_is_logged(queen):
    topic = unique("topic")
    assert warnings(queen, "/api/v1/timers", [timer({"queue": topic}, cron="* * * * * *")]) == []
    # A timer may have created the queue by now. The first record makes it a topic.
    send(producer(queen.bootstrap), topic, [b"0"], partition=1)
    until(lambda: any("cannot see the message of a timer" in line and topic in line for line in queen.log().splitlines()))

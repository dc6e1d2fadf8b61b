"""The transactionIds of records, and of their copies in other partitions."""

import uuid

import pytest
from clients import PARTITIONS, create_topic, producer, send, transactional, unique
from nodes import Node
from wire import Client, Transactional, batch

# A producer ID as the releases before cluster version 10 issued them.
OLD_PRODUCER = 6_917_529_027_641_081_999


def stored(node, queue, indexes=range(PARTITIONS)):
    """The messages of numbered partitions."""
    entries = [{"queue": queue, "partition": str(index), "offset": 0} for index in indexes]
    status, body = node.http("POST", "/api/v1/fetch", {"entries": entries})
    assert status == 200, body
    return [{**it, "queue": queue, "partition": entry["partition"]} for entry in body["entries"] for it in entry["records"]]


def source_of(message):
    return {name: message[name] for name in ("queue", "partition", "offset", "transactionId")}


def link(node, messages, queue):
    """Links the messages into partition 0, and returns how many were duplicates."""
    operations = [{"type": "link", "queue": queue, "partition": "0", "from": source_of(it)} for it in messages]
    status, body = node.http("POST", "/api/v1/transaction", {"operations": operations})
    assert (status, body["success"]) == (200, True), body
    return sum(bool(result.get("duplicate")) for result in body["results"])


def deduplicating(node):
    queue = unique("queue")
    assert node.http("POST", "/api/v1/configure", {"queue": queue, "options": {"dedupWindowSeconds": 900}})[0] == 200
    return queue


def old_records(client, count):
    """A topic in whose partitions one old producer has written equal records."""
    topic = client.create(unique("topic"))
    for index in range(PARTITIONS):
        assert client.produce(topic, batch(*[b"x"] * count, sequence=(OLD_PRODUCER, 0, 0)), index) == (0, 0)
    return topic


def dead_letter(node, queue, partition):
    """Fails the first message of a partition for good, and returns the path that replays it."""
    popped = node.http("GET", f"/api/v1/pop/queue/{queue}/partition/{partition}?batch=1")[1]["messages"][0]
    ack = {name: popped[name] for name in ("transactionId", "partitionId", "leaseId")}
    assert node.http("POST", "/api/v1/ack", {**ack, "status": "dlq"})[0] == 200
    [letter] = node.http("GET", f"/api/v1/dlq?queue={queue}&partition={partition}")[1]["messages"]
    return f"/api/v1/dlq/{letter['id']}/replay"


@pytest.mark.parametrize("is_transactional", [False, True])
def test_the_records_of_a_producer_have_different_ids(queen, is_transactional):
    topics = [create_topic(queen.bootstrap) for _ in range(2)]
    if is_transactional:
        source = transactional(queen.bootstrap, unique("id"))
        source.begin_transaction()
    else:
        source = producer(queen.bootstrap, enable_idempotence=True)
    for topic in topics:
        source.list_topics(topic)
        for index in range(PARTITIONS):
            send(source, topic, [b"x"] * 25, partition=index)
    if is_transactional:
        source.commit_transaction()
    messages, queue = [it for topic in topics for it in stored(queen, topic)], deduplicating(queen)
    assert (link(queen, messages, queue), link(queen, messages, queue)) == (0, 200)
    ids = [it["transactionId"] for it in messages]
    assert [it["transactionId"] for it in stored(queen, queue, [0])] == ids
    assert len(set(ids)) == 200


def test_a_retry_after_a_restart_is_stored_once_in_either_form(tmp_path):
    with Node(tmp_path) as node:
        with Client(node.start().port) as client:
            topic, new = client.create("orders"), client.call("InitProducerId")["producer"]
            batches = [batch(b"x", sequence=(it, epoch, 0)) for it in (OLD_PRODUCER, new) for epoch in (0, 1)]
            assert [client.produce(topic, it) for it in batches] == [(0, offset) for offset in range(4)]
            first = Transactional(client, "id")
        node.kill()
        with Client(node.start().port) as client:
            assert [client.produce(topic, it) for it in batches] == [(0, offset) for offset in range(4)]
            second = Transactional(client, "id")
            assert (second.producer, second.epoch) == (first.producer, 1)
            assert (second.add(topic), second.produce(topic, 0, b"x"), second.end()) == (0, 0, 0)
        ids = [it["transactionId"] for it in stored(node, topic)]
        assert ids[:2] == [f"k{OLD_PRODUCER}.0.0", f"k{OLD_PRODUCER}.1.0"]
        assert [it.count(".") for it in ids[2:]] == [3, 3, 3]


def test_links_of_an_old_producer_do_not_collide(queen, client):
    messages, first, second = stored(queen, old_records(client, 25)), deduplicating(queen), deduplicating(queen)
    assert (link(queen, messages, first), link(queen, messages, first)) == (0, 100)
    # A record that reaches a partition by two paths is still stored once.
    assert (link(queen, stored(queen, first, [0]), second), link(queen, messages, second)) == (0, 100)


def test_links_in_a_stream_cycle_do_not_collide(queen, client):
    topic, queue = old_records(client, 1), deduplicating(queen)
    query = queen.http("POST", "/streams/v1/queries", {"name": topic, "source_queue": topic, "config_hash": "h"})[1]
    partition = queen.http("GET", f"/api/v1/pop/queue/{topic}?autoAck=true")[1]["partitionId"]
    items = [{"queue": queue, "partition": "0", "link": source_of(it)} for it in stored(queen, topic)]
    cycle = {"query_id": query["query_id"], "partition_id": partition, "push_items": items}
    assert queen.http("POST", "/streams/v1/cycle", cycle)[1]["success"]
    assert len(stored(queen, queue, [0])) == PARTITIONS


def test_a_link_from_before_the_upgrade_is_repeated_only_by_its_own_record(queen, client):
    topic, queue, export = old_records(client, 1), deduplicating(queen), str(uuid.uuid4())
    messages = stored(queen, topic)
    # An import stores what such a link stored: the transactionId and the message ID of its source.
    [copied] = queen.http("GET", f"/api/v1/pop/queue/{topic}/partition/2")[1]["messages"]
    line = {"type": "message", "partition": "0", "transactionId": copied["transactionId"], "messageId": copied["id"], "payload": copied["data"]}
    header = {"type": "export", "version": 1, "id": export, "queue": queue, "all": True}
    header |= {"exportedAt": "2026-01-01T00:00:00Z", "options": {}, "groups": []}
    assert queen.http("POST", "/api/v1/imports", header)[0] == 200
    assert queen.http("POST", f"/api/v1/imports/{export}/lines?queue={queue}&to=1", line)[0] == 200
    assert [link(queen, [it], queue) for it in messages] == [0, 0, 1, 0]
    assert link(queen, messages, queue) == PARTITIONS


def test_a_moved_dead_letter_does_not_suppress_a_record_of_its_producer(queen, client):
    topic, data = client.create(unique("topic")), batch(b"x", sequence=(OLD_PRODUCER, 0, 0))
    assert client.produce(topic, data, 0) == (0, 0)
    replayed = queen.http("POST", dead_letter(queen, topic, 0), {"partition": "1"})[1]
    assert client.produce(topic, data, 1) == (0, 1)
    ids = [it["transactionId"] for it in stored(queen, topic, [1])]
    assert ids == [replayed["replayedAs"]["transaction_id"], replayed["originalTransactionId"]]


def test_the_link_of_a_replayed_record_is_a_duplicate(queen, client):
    topic, queue = old_records(client, 1), deduplicating(queen)
    assert queen.http("POST", dead_letter(queen, topic, 0), {})[0] == 200
    assert [link(queen, [it], queue) for it in stored(queen, topic, [0])] == [0, 1]

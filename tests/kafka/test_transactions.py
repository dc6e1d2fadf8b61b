"""Transactions in the log: true offsets, the last stable offset, gaps, timeouts and leader changes."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from clients import (
    TIMEOUT,
    consumer,
    create_topic,
    poll,
    read_all,
    send,
    take,
    transactional,
    unique,
    values,
)
from confluent_kafka import TopicPartition
from nodes import Cluster, Node, binary, until
from wire import GZIP, Client, Transactional, batch, one, partitions, records


@pytest.fixture
def topic(client):
    return client.create(unique("topic"), 2)


def pop(node, topic, query=""):
    """Pops and completes one batch over HTTP. Returns its offsets."""
    status, body = node.http("GET", f"/api/v1/pop/queue/{topic}?consumerGroup=http&subscriptionMode=all&batch=100{query}")
    assert status in (200, 204)
    messages = body["messages"] if body else []
    acks = [{name: it[name] for name in ("transactionId", "partitionId", "leaseId")} | {"status": "completed"} for it in messages]
    if acks:
        assert node.http("POST", "/api/v1/ack/batch", {"consumerGroup": "http", "acknowledgments": acks})[0] == 200
    return [message["offset"] for message in messages]


def fetch(client, topic, offset=0, **fields):
    [result] = partitions(client.call("Fetch", topics=one(topic, offset=offset), **fields))
    return list(records(result["records"])), result["stable"], result["end"]


def interleave(client, topic):
    """Offsets 0 and 4 are plain, 1 and 5 belong to the first producer, and 2, 3 and 6 to the second."""
    first, second = Transactional(client, unique("first")), Transactional(client, unique("second"))
    assert (first.add(topic), second.add(topic), client.produce(topic, batch(b"0"))) == (0, 0, (0, 0))
    assert (first.produce(topic, 0, b"1"), first.offset, second.produce(topic, 0, b"2", b"3"), second.offset) == (0, 1, 0, 2)
    assert client.produce(topic, batch(b"4")) == (0, 4)
    assert (first.produce(topic, 1, b"5"), second.produce(topic, 2, b"6"), second.offset) == (0, 0, 6)
    return first, second


@pytest.mark.control
@pytest.mark.differs("Kafka's markers take offsets, and its consumers filter the records.")
def test_kafka_readers_wait_at_the_last_stable_offset_and_skip_what_was_aborted(client, topic, apache):
    first, second = interleave(client, topic)
    assert [fetch(client, topic, isolation=level) for level in (0, 1)] == [(list(range(7)) if apache else [0], 1, 7), ([0], 1, 7)]
    latest = [partitions(client.call("ListOffsets", topics=one(topic), isolation=level))[0]["offset"] for level in (0, 1)]
    assert latest == [7, 1]
    assert (first.end(), fetch(client, topic, isolation=1)) == (0, ([0, 1], 2, 8 if apache else 7))
    delivered, end = (list(range(7)), 9) if apache else ([0, 1, 4, 5], 7)
    assert (second.end(commit=False), fetch(client, topic)) == (0, (delivered, end, end))
    assert fetch(client, topic, 2) == (delivered[2:], end, end)


def test_http_readers_do_the_same(broker, client, topic):
    def listed():
        return len(broker.http("GET", f"/api/v1/messages?queue={topic}")[1]["messages"])

    def lag():
        rows = broker.http("GET", f"/api/v1/resources/partition-lag?queue={topic}&consumerGroup=http")[1]["partitions"]
        return [row["reason"] for row in rows]

    def read():
        [entry] = broker.http("POST", "/api/v1/fetch", {"entries": [{"queue": topic, "partition": "0", "offset": 0}]})[1]["entries"]
        return [record["offset"] for record in entry["records"]], entry["highWatermark"]

    first, second = interleave(client, topic)
    assert (pop(broker, topic), pop(broker, topic), lag()) == ([0], [], ["open_transaction"])
    assert (read(), listed()) == (([0], 1), 2)
    assert (second.end(commit=False), pop(broker, topic), first.end()) == (0, [], 0)
    assert (pop(broker, topic), pop(broker, topic), lag()) == ([1], [4, 5], [])
    assert (read(), listed()) == (([0, 1, 4, 5], 6), 4)


def export(node, topic, *arguments):
    """The offsets that `queen export` writes, and its standard error."""
    done = subprocess.run([binary(), "export", topic, "--all", *arguments], env={"QUEEN_URL": node.url}, capture_output=True, text=True, check=True)
    lines = [json.loads(line) for line in done.stdout.splitlines()]
    return [line["offset"] for line in lines if line["type"] == "message"], done.stderr


def test_an_export_of_a_backup_counts_open_transactions_as_aborted(broker, client, topic, tmp_path):
    first, second = interleave(client, topic)
    backup = tmp_path / "queen.tar"
    subprocess.run([binary(), "backup", "--to", backup], env={"QUEEN_URL": broker.url}, capture_output=True, check=True)
    assert (first.end(), second.end()) == (0, 0)
    assert export(broker, topic, "--backup", backup)[0] == [0, 4]


def test_an_export_of_a_node_warns_if_it_stops_at_an_open_transaction(broker, client, topic):
    first, second = interleave(client, topic)
    offsets, said = export(broker, topic)
    assert (offsets, first.end(), second.end(commit=False)) == ([0], 0, 0)
    assert 'warning: the export stops at an open transaction in partition "0"' in said
    offsets, said = export(broker, topic)
    assert (offsets, "warning" in said) == ([0, 1, 4, 5], False)


def test_a_conflating_group_gets_the_newest_committed_record(broker, client, topic):
    first, second = interleave(client, topic)
    assert pop(broker, topic, "&conflation=true") == [0]
    assert (first.end(), second.end(commit=False), pop(broker, topic, "&conflation=true")) == (0, 0, [5])


def test_a_commit_wakes_waiting_readers(broker, client, topic):
    producer = Transactional(client, topic)
    assert (producer.add(topic), client.produce(topic, batch(b"first")), pop(broker, topic)) == (0, (0, 0), [0])
    with ThreadPoolExecutor() as pool, Client(broker.port, timeout=20) as reader:
        waiting = reader.send("Fetch", wait=30_000, topics=one(topic, offset=1))
        popped = pool.submit(pop, broker, topic, "&wait=true&timeout=25000")
        assert (producer.produce(topic, 0, b"a"), producer.offset, popped.done(), producer.end()) == (0, 1, False, 0)
        assert popped.result() == [1]
        # The append itself can end a fetch that has nothing yet.
        assert list(records(partitions(reader.receive(waiting))[0]["records"])) in ([], [1])


@pytest.mark.control
@pytest.mark.differs("Kafka's markers take offsets.")
def test_a_consumer_reaches_the_end_behind_aborted_records(broker, apache):
    topic, client = create_topic(broker.bootstrap), transactional(broker.bootstrap, unique("transaction"))
    for value, end in ((b"kept", client.commit_transaction), (b"aborted", client.abort_transaction)):
        client.begin_transaction()
        send(client, topic, [value] * 2)
        end(TIMEOUT)
    with consumer(broker.bootstrap) as reader:
        reader.assign([TopicPartition(topic, 0, 0)])
        assert values(take(reader, 2)) == [b"kept"] * 2
        until(lambda: poll(reader) is None and reader.position([TopicPartition(topic, 0)])[0].offset == (6 if apache else 4))


@pytest.mark.control
@pytest.mark.differs("Kafka's markers take offsets.")
def test_a_transaction_has_no_limit_of_its_own(client, apache):
    topic, producer = client.create(unique("wide"), 1001), Transactional(client, unique("wide"))
    assert producer.add(topic, range(1001)) == 0
    assert [producer.produce(topic, first, bytes(900_000), index=1000, attributes=GZIP) for first in range(10)] == [0] * 10
    assert (producer.end(), client.offset(topic, index=1000)) == (0, 11 if apache else 10)


def test_a_timeout_aborts_after_a_restart_without_a_kafka_listener(tmp_path):
    with Node(tmp_path) as node:
        with Client(node.start().port) as client:
            topic, producer = client.create("orders", 1), Transactional(client, "id", timeout=5000)
            assert (producer.add(topic), producer.produce(topic, 0, b"late"), client.produce(topic, batch(b"plain"))) == (0, 0, (0, 1))
        node.kill()
        node.settings["QUEEN_KAFKA_EMBEDDED"] = "false"
        assert pop(node.start(), topic, "&wait=true&timeout=25000") == [1]


@pytest.mark.control
def test_a_deleted_topic_leaves_nothing_in_a_transaction(client, topic):
    kept, producer = client.create(unique("kept"), 1), Transactional(client, topic)
    assert (producer.add(topic), producer.produce(topic, 0, b"gone"), producer.commit_offset(topic, topic, 1)) == (0, 0, 0)
    assert (producer.add(kept), producer.produce(kept, 0, b"kept"), producer.offset) == (0, 0, 0)
    assert client.call("DeleteTopics", 5, topics=[topic])["topics"][0]["error"] == 0
    client.produce(client.create(topic, 1), batch(b"new", b"new"))
    assert (client.values(topic), producer.end(), client.values(kept)) == ([b"new"] * 2, 0, [b"kept"])
    assert client.committed(topic, topic, require_stable=True)[0][1] <= 0


@pytest.mark.control
def test_transactions_and_producers_are_listed(client, topic):
    first, second = interleave(client, topic)
    assert first.end() == 0

    def listed(**filters):
        response = client.call("ListTransactions", producers=[first.producer, second.producer], **filters)
        return {it["id"]: it["state"] for it in response["transactions"]}

    assert listed() == {first.name: "CompleteCommit", second.name: "Ongoing"}
    assert (listed(states=["Ongoing"]), listed(duration=3_600_000)) == ({second.name: "Ongoing"}, {})
    found, missing = client.call("DescribeTransactions", ids=[second.name, "missing"])["transactions"]
    assert (found["producer"], found["topics"], missing["error"]) == (second.producer, [{"name": topic, "partitions": [0]}], 105)
    [result] = partitions(client.call("DescribeProducers", topics=[{"name": topic, "partitions": [0]}]))
    producers = {it["producer"]: (it["sequence"], it["open_from"]) for it in result["producers"]}
    assert producers == {first.producer: (1, -1), second.producer: (2, 2)}


def test_records_and_offsets_survive_a_leader_change(tmp_path):
    with Cluster(tmp_path) as cluster:
        topic = create_topic(cluster.start().bootstrap, 1)
        client = transactional(cluster.bootstrap, "payments")
        with consumer(cluster.bootstrap, "billing") as group:
            client.begin_transaction()
            assert send(client, topic, [b"before"]) == [0]
            client.send_offsets_to_transaction([TopicPartition(topic, 0, 1)], group.consumer_group_metadata(), TIMEOUT)
        cluster.leader().kill()
        assert send(client, topic, [b"after"]) == [1]
        client.commit_transaction(TIMEOUT)
        leader = cluster.leader()
        assert values(read_all(leader.bootstrap, topic)) == [b"before", b"after"]
        with Client(leader.port) as wire:
            assert wire.committed("billing", topic, require_stable=True) == [(0, 1)]


def test_an_open_row_without_a_transaction_is_lost(broker, client):
    """Below cluster version 8, the records of such a row were only in the memory of its leader."""
    topic, producer = client.create(unique("topic"), 1), Transactional(client, unique("id"))
    row = {"producerId": producer.producer, "epoch": producer.epoch, "timeoutMs": 60_000, "state": "open"}
    assert broker.http("PUT", f"/api/v1/kv/queen-kafka/qk:txn:{producer.name}", {"value": row, "forever": True})[0] == 200
    refused = [producer.add(topic), producer.produce(topic, 0, b"lost"), producer.commit_offset("billing", topic, 0), producer.end()]
    assert refused == [48] * 4  # INVALID_TXN_STATE
    assert producer.end(commit=False) == 0
    assert (producer.add(topic), producer.produce(topic, 0, b"next"), producer.end()) == (0, 0, 0)
    assert client.values(topic) == [b"next"]

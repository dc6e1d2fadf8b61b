"""Consumers whose position a purge has passed."""

import pytest
from clients import (
    TIMEOUT,
    consumer,
    create_topic,
    producer,
    send,
    take,
    unique,
    values,
)
from confluent_kafka import TopicPartition
from nodes import Cluster, Node, until
from wire import Client, batch, errors, one, partitions, records

OFFSET_OUT_OF_RANGE = 1
OLD, NEW = [b"old"] * 5, [b"a", b"b", b"c"]


def purge(node, topic, **fields):
    status, body = node.http("POST", "/api/v1/purge", {"queue": topic, "all": True, **fields})
    assert status == 200, body
    return body


def filled(client):
    topic = client.create(unique("topic"))
    assert client.produce(topic, batch(*OLD)) == (0, 0)
    return topic


def fetch(client, topic, offset=1):
    """The error code and the offsets of the records."""
    [result] = partitions(client.call("Fetch", topics=one(topic, offset=offset)))
    return result["error"], list(records(result["records"] or b""))


def delete_records(client, topic, offset):
    assert errors(client.call("DeleteRecords", topics=one(topic, offset=offset))) == [0]


def test_a_stopped_group_gets_what_follows_a_purge(queen):
    topic, group, source = create_topic(queen.bootstrap, 1), unique("group"), producer(queen.bootstrap)
    send(source, topic, OLD)
    with consumer(queen.bootstrap, group) as member:
        member.commit(offsets=[TopicPartition(topic, 0, 1)], asynchronous=False)
    purge(queen, topic)
    send(source, topic, NEW)
    with consumer(queen.bootstrap, group, auto_offset_reset="latest") as member:
        member.subscribe([topic])
        assert values(take(member, 3)) == NEW


def test_a_running_consumer_passes_a_purge(queen):
    topic, source = create_topic(queen.bootstrap, 1), producer(queen.bootstrap)
    send(source, topic, OLD)
    with consumer(queen.bootstrap, unique("group"), auto_offset_reset="error") as member:
        place = [TopicPartition(topic, 0, 0)]
        member.assign(place)
        take(member, 1)
        member.pause(place)
        purge(queen, topic)
        member.resume(place)
        # It reaches the end although no record follows.
        until(lambda: member.poll(0.05) or member.position(place)[0].offset == len(OLD))
        assert member.position(place)[0].offset == member.get_watermark_offsets(place[0], TIMEOUT)[1]
        send(source, topic, NEW)
        assert values(take(member, 3)) == NEW


def test_a_commit_from_before_the_purge_skips_nothing(queen, client):
    topic = filled(client)
    purge(queen, topic)
    client.produce(topic, batch(*NEW))
    assert errors(client.call("OffsetCommit", group="late", topics=one(topic, offset=2))) == [0]
    [(_, offset)] = client.committed("late", topic)
    assert fetch(client, topic, offset) == (0, [5, 6, 7])


@pytest.mark.parametrize("end", [3, 5])
def test_a_purge_also_covers_what_was_deleted_before(queen, client, end):
    topic = filled(client)
    delete_records(client, topic, end)
    purge(queen, topic, dryRun=True)
    assert fetch(client, topic) == (OFFSET_OUT_OF_RANGE, [])
    assert purge(queen, topic)["messages"] == len(OLD) - end
    client.produce(topic, batch(*NEW))
    assert fetch(client, topic) == (0, [5, 6, 7])
    assert [fetch(client, topic, offset)[0] for offset in (-1, 9)] == [OFFSET_OUT_OF_RANGE] * 2


def test_records_deleted_after_a_purge_are_out_of_range(queen, client):
    topic = filled(client)
    purge(queen, topic, idempotencyKey="once")
    client.produce(topic, batch(*NEW))
    for end in (6, 8):
        delete_records(client, topic, end)
        # A repetition does not cover newer records.
        purge(queen, topic, idempotencyKey="once")
        assert [fetch(client, topic, offset)[0] for offset in (1, 5)] == [OFFSET_OUT_OF_RANGE] * 2


def test_a_purge_outlasts_restarts_until_retention_passes_it(tmp_path):
    with Node(tmp_path, RETENTION_INTERVAL="50") as node:
        with Client(node.start().port) as client:
            topic = filled(client)
            purge(node, topic)
            client.produce(topic, batch(*NEW))
        # The first start replays the log, and the second loads a checkpoint.
        node.kill()
        with Client(node.start().port) as client:
            assert fetch(client, topic) == (0, [5, 6, 7])
        node.process.terminate()
        assert node.process.wait(TIMEOUT) == 0
        with Client(node.start().port) as client:
            assert fetch(client, topic) == (0, [5, 6, 7])
            options = {"retentionEnabled": True, "retentionSeconds": 1}
            assert node.http("POST", "/api/v1/configure", {"queue": topic, "options": options})[0] == 200
            until(lambda: client.offset(topic, -2) == 8)
            assert fetch(client, topic) == (OFFSET_OUT_OF_RANGE, [])


@pytest.mark.extended
def test_a_purge_outlasts_its_leader(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start().wait_for_version()
        leader = cluster.leader()
        with Client(leader.port) as client:
            topic = filled(client)
            purge(leader, topic)
            client.produce(topic, batch(*NEW))
        leader.kill()
        with Client(cluster.leader().port) as client:
            until(lambda: fetch(client, topic) == (0, [5, 6, 7]))

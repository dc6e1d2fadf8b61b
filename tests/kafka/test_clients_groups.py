"""Consumer groups and transactions, with confluent-kafka."""

from contextlib import ExitStack

import pytest
from clients import (
    PARTITIONS,
    TIMEOUT,
    admin,
    committed,
    consumer,
    create_topic,
    error_code,
    only,
    poll,
    producer,
    read_all,
    send,
    take,
    transactional,
    unique,
    values,
)
from confluent_kafka import KafkaError, KafkaException, TopicPartition
from nodes import Node, until

pytestmark = pytest.mark.slow


class Member(ExitStack):
    """A subscribed consumer that records the partitions that were revoked from it."""

    def __init__(self, node, group, topic, **options):
        super().__init__()
        self.revoked = []
        self.client = self.enter_context(consumer(node.bootstrap, group, **options))
        self.client.subscribe([topic], on_revoke=lambda _, partitions: self.revoked.extend(each.partition for each in partitions))

    def partitions(self):
        return sorted(each.partition for each in self.client.assignment())


def balance(*members):
    """Polls until the members have equal shares of all partitions."""

    def is_balanced():
        assert [poll(member.client) for member in members] == [None] * len(members)
        shares = [member.partitions() for member in members]
        return sorted(sum(shares, [])) == list(range(PARTITIONS)) and len({len(share) for share in shares}) == 1

    until(is_balanced)


@pytest.mark.parametrize(("strategy", "revoked"), [("range", 4), ("roundrobin", 4), ("cooperative-sticky", 2)])
def test_members_share_the_partitions(broker, strategy, revoked):
    topic, group = create_topic(broker.bootstrap), unique("group")
    with Member(broker, group, topic, partition_assignment_strategy=strategy) as first:
        balance(first)
        with Member(broker, group, topic, partition_assignment_strategy=strategy) as second:
            balance(first, second)
            assert len(first.revoked) == revoked
            client = producer(broker.bootstrap)
            for number in range(PARTITIONS):
                send(client, topic, [b"before"], partition=number)
            for member in (first, second):
                assert sorted(each.partition() for each in take(member.client, 2)) == member.partitions()
                member.client.commit(asynchronous=False)
        balance(first)
        for number in range(PARTITIONS):
            send(client, topic, [b"after"], partition=number)
        assert values(take(first.client, PARTITIONS)) == [b"after"] * PARTITIONS


def test_a_static_member_restarts_without_a_rebalance(broker):
    topic, group = create_topic(broker.bootstrap), unique("group")

    def member(instance):
        return Member(broker, group, topic, group_instance_id=instance, session_timeout_ms=30_000)

    with member("first") as first:
        balance(first)
        with member("second") as second:
            balance(first, second)
            share = second.partitions()
        first.revoked.clear()
        with member("second") as second:
            balance(first, second)
            assert (second.partitions(), first.revoked) == (share, [])


def test_a_static_member_fences_the_previous_holder_of_its_id(broker):
    topic, group = create_topic(broker.bootstrap), unique("group")
    with Member(broker, group, topic, group_instance_id="only") as old:
        balance(old)
        with Member(broker, group, topic, group_instance_id="only") as new:
            balance(new)
            with pytest.raises(KafkaException, match="fenced"):
                until(lambda: poll(old.client))


def test_a_silent_member_loses_its_partitions_after_the_session_timeout(broker):
    topic, group = create_topic(broker.bootstrap), unique("group")
    with Member(broker, group, topic) as survivor:
        # A static member closes without LeaveGroup.
        with Member(broker, group, topic, group_instance_id="silent") as silent:
            balance(survivor, silent)
        balance(survivor)
        client = admin(broker.bootstrap)
        assert len(only(client.describe_consumer_groups([group])).members) == 1


def test_a_running_member_keeps_its_partitions_after_a_kill(tmp_path):
    with Node(tmp_path) as node:
        topic = create_topic(node.start().bootstrap)
        with Member(node, "billing", topic, session_timeout_ms=60_000) as member:
            send(producer(node.bootstrap), topic, [b"before"])
            member.client.commit(take(member.client, 1)[0], asynchronous=False)
            node.kill()
            node.start()
            send(producer(node.bootstrap), topic, [b"after"])
            (message,) = take(member.client, 1)
            member.client.commit(message, asynchronous=False)
            assert (message.value(), member.revoked) == (b"after", [])


def test_a_new_producer_fences_the_old_one(broker):
    topic, name = create_topic(broker.bootstrap), unique("transaction")
    old = transactional(broker.bootstrap, name)
    old.begin_transaction()
    send(old, topic, [b"old"])
    new = transactional(broker.bootstrap, name)
    assert error_code(lambda: old.commit_transaction(TIMEOUT)) == KafkaError._FENCED
    new.begin_transaction()
    send(new, topic, [b"new"])
    new.commit_transaction(TIMEOUT)
    assert values(read_all(broker.bootstrap, topic)) == [b"new"]


def test_the_timeout_aborts_a_transaction_and_fences_its_producer(broker):
    topic = create_topic(broker.bootstrap)
    send(producer(broker.bootstrap), topic, [b"input"])
    client = transactional(broker.bootstrap, unique("transaction"), transaction_timeout_ms=3000)
    client.list_topics(topic, TIMEOUT)
    with consumer(broker.bootstrap, unique("group")) as group:
        client.begin_transaction()
        send(client, topic, [b"late"])
        client.send_offsets_to_transaction([TopicPartition(topic, 0, 1)], group.consumer_group_metadata(), TIMEOUT)
        # The client repeats OffsetFetch while a transaction holds the offset, so this returns after the timeout.
        assert committed(group, topic) < 0
    assert error_code(lambda: client.commit_transaction(TIMEOUT)) == KafkaError._FENCED
    assert values(read_all(broker.bootstrap, topic)) == [b"input"]


def test_an_open_transaction_survives_a_kill(tmp_path):
    with Node(tmp_path) as node:
        topic = create_topic(node.start().bootstrap)
        client = transactional(node.bootstrap, "payments")
        client.begin_transaction()
        send(client, topic, [b"committed"])
        client.commit_transaction(TIMEOUT)
        client.begin_transaction()
        assert send(client, topic, [b"open"]) == [1]
        node.kill()
        node.start()
        client.commit_transaction(TIMEOUT)
        assert values(read_all(node.bootstrap, topic)) == [b"committed", b"open"]


def test_http_listings_show_topics_and_members(broker):
    topic, queue, group = create_topic(broker.bootstrap), unique("queue"), unique("group")
    assert broker.http("POST", "/api/v1/push", {"items": [{"queue": queue, "payload": 1}]})[0] == 201
    assert broker.http("GET", f"/api/v1/pop/queue/{queue}?consumerGroup=http&subscriptionMode=all")[0] == 200
    queues = {row["name"]: row.get("kafkaTopic", False) for row in broker.http("GET", "/api/v1/resources/queues")[1]["queues"]}
    assert (queues[topic], queues[queue]) == (True, False)

    def listed(name, members):
        rows = broker.http("GET", "/api/v1/consumer-groups")[1]
        return next((row for row in rows if row["name"] == name and row.get("liveMembers") == members), None)

    send(producer(broker.bootstrap), topic, [b"a", b"b"])
    with Member(broker, group, topic) as member:
        member.client.commit(take(member.client, 1)[0], asynchronous=False)
        row = until(lambda: listed(group, 1))
        assert (row["kind"], row["queueName"], row["inactiveSeconds"]) == ("kafka", topic, 0)
    assert until(lambda: listed(group, 0))["lastSeenAt"] >= row["lastSeenAt"]
    assert listed("http", None)["kind"] == "queen"


def test_topics_groups_and_transactions_work_with_the_kv_switch_off(tmp_path):
    with Node(tmp_path) as node:
        status, switches = node.start().http("POST", "/api/v1/system/kv-timers", {"kv": False})
        assert (status, switches["kvEnabled"]) == (200, False)
        topic = create_topic(node.bootstrap, 9)
        client = transactional(node.bootstrap, "payments")
        client.begin_transaction()
        send(client, topic, [b"a"], partition=8)
        client.commit_transaction(TIMEOUT)
        with Member(node, "billing", topic) as member:
            (position,) = member.client.commit(take(member.client, 1)[0], asynchronous=False)
            assert (position.partition, position.offset, position.error) == (8, 1, None)
            until(lambda: [row for row in node.http("GET", "/api/v1/consumer-groups")[1] if row["kind"] == "kafka"])

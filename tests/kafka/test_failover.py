"""Producers and consumers across switchovers, promotions and restores."""

import shutil

import pytest
from clients import (
    TIMEOUT,
    consumer,
    create_topic,
    error_code,
    producer,
    read_all,
    send,
    take,
    transactional,
    unique,
    values,
)
from confluent_kafka import KafkaError, TopicPartition
from jvm import java, run
from nodes import Cluster, Node, until
from sites import LOSSES, Sites, data, queen
from wire import Client, Transactional, batch, errors, one, partitions

FENCED, NOT_COORDINATOR, UNKNOWN_MEMBER = 90, 16, 25


@pytest.fixture
def sites(tmp_path):
    with Sites(tmp_path) as pair:
        yield pair.start()


def connect(sites):
    return Client(sites.primary.leader().port)


def epoch(client, topic):
    return partitions(client.call("Metadata", topics=[{"name": topic}]))[0]["leader_epoch"]


@pytest.mark.parametrize("loss", [LOSSES[0], *(pytest.param(it, marks=pytest.mark.extended) for it in LOSSES[1:])])
def test_lost_writes_fence_producers_and_end_the_leader_epoch(sites, loss):
    with connect(sites) as client:
        topic, plain = client.create("orders", 2), client.create("plain", 1)
        split, lost, first = Transactional(client, "split"), Transactional(client, "lost"), epoch(client, plain)
        assert (lost.add(topic, [1]), lost.produce(topic, 0, b"earlier", index=1), lost.end()) == (0, 0, 0)
        assert (split.add(topic), split.produce(topic, 0, b"a"), client.produce(plain, batch(b"0", b"1"))) == (0, 0, (0, 0))
    lose = sites.keep(loss)
    with connect(sites) as client:
        split.client = lost.client = client
        assert (until(lambda: split.produce(topic, 1, b"b") == 0), lost.add(topic, [1]), lost.produce(topic, 1, b"x", index=1)) == (True, 0, 0)
        assert (client.produce(plain, batch(*[b"lost"] * 5)), epoch(client, plain)) == ((0, 2), first)
    lose()
    with connect(sites) as client:
        split.client = lost.client = client
        assert (split.produce(topic, 2, b"c"), split.end(), lost.add(topic), lost.end()) == (47, FENCED, FENCED, FENCED)
        assert split.call("InitProducerId") == FENCED
        new = Transactional(client, "split")
        assert (new.add(topic), new.produce(topic, 0, b"new"), new.end(), client.values(topic)) == (0, 0, 0, [b"new"])

        assert (client.produce(plain, batch(*[b"new"] * 9)), epoch(client, plain) > first) == ((0, 2), True)
        assert errors(client.call("Fetch", topics=one(plain, offset=7, leader_epoch=first))) == [0, 74]
        [end] = partitions(client.call("OffsetForLeaderEpoch", topics=one(plain, epoch=first)))
        assert (end["error"], end["epoch"], end["end"]) == (0, first, 2)
        for known, stored in ((first, 2), (epoch(client, plain), 7)):
            assert errors(client.call("OffsetCommit", group="g", topics=one(plain, offset=7, leader_epoch=known))) == [0]
            assert client.committed("g", plain) == [(0, stored)]


def test_a_restored_single_node_serves_kafka_without_any_other_request(tmp_path):
    with Node(tmp_path) as node:
        with Client(node.start().port) as client:
            topic, sender = client.create("orders", 1), Transactional(client, "id")
            assert (sender.add(topic), sender.produce(topic, 0, b"open"), client.produce(topic, batch(b"plain"))) == (0, 0, (0, 1))
        node.kill()
        queen("mark-restored", data(node))
        with Client(node.start().port) as sender.client:
            assert (sender.client.values(topic), sender.end()) == ([b"plain"], FENCED)


def test_switchovers_keep_sequences_and_transactions(sites):
    with connect(sites) as client:
        topic, sender = client.create("orders", 2), Transactional(client, "id")
        first = epoch(client, topic)
        assert sender.add(topic, [1]) == 0
    for number in range(3):
        with connect(sites) as sender.client:
            assert sender.client.produce(topic, batch(b"v", sequence=(7, 0, number))) == (0, number)
            assert sender.produce(topic, number, b"t", index=1) == 0
        sites.switch()
    with Client(sites.standby.leader().port) as sender.client:
        assert errors(sender.client.call("Fetch", topics=one(topic, offset=9))) == [0, 78]
        assert sender.end() == 16
    queen("standby", "demote", "--yes", "--url", sites.primary.leader().url)
    queen("standby", "promote", "--yes", "--url", sites.primary.leader().url)
    with connect(sites) as sender.client:
        assert (sender.end(), sender.client.values(topic, 1), epoch(sender.client, topic)) == (0, [b"t"] * 3, first)


@pytest.mark.extended
def test_restored_members_abort_transactions_only_once(tmp_path):
    with Cluster(tmp_path) as cluster:
        topic = create_topic(cluster.start().bootstrap, 1)
        cluster.wait_for_version()
        for node in cluster.nodes:
            node.kill()
        for node in cluster.nodes:
            queen("mark-restored", data(node))
        client = transactional(cluster.start().bootstrap, "id")
        client.begin_transaction()
        for _ in cluster.nodes:
            send(client, topic, [b"v"])
            cluster.transfer()
        client.commit_transaction(TIMEOUT)
        assert values(read_all(cluster.bootstrap, topic)) == [b"v"] * 3


@pytest.mark.extended
def test_clients_notice_a_restore(sites):
    bootstrap = sites.primary.bootstrap
    topic, other = create_topic(bootstrap, 1), create_topic(bootstrap, 1)
    client, plain = transactional(bootstrap, "id"), producer(bootstrap)
    client.begin_transaction()
    send(client, other, [b"a"])
    send(plain, topic, [b"kept"])
    lose = sites.keep("restore")
    send(client, other, [b"b"])
    send(plain, topic, [b"lost"] * 5)
    with consumer(bootstrap, auto_offset_reset="latest") as reader:
        reader.assign([TopicPartition(topic, 0, 0)])
        take(reader, 6)
        lose()
        new = [b"%d" % number for number in range(9)]
        send(plain, topic, new)
        assert values(take(reader, 9)) == new
    client.produce(other, b"c")
    assert error_code(lambda: client.commit_transaction(TIMEOUT)) in (KafkaError._FENCED, KafkaError.INVALID_PRODUCER_EPOCH)
    assert read_all(bootstrap, other) == []


@pytest.mark.extended
def test_a_java_consumer_follows_a_failover_without_skipping(sites):
    with connect(sites) as client:
        topic = client.create("orders", 1)
        assert client.produce(topic, batch(b"kept")) == (0, 0)
        lose = sites.keep("promotion")
        assert client.produce(topic, batch(*[b"lost"] * 5)) == (0, 1)

    def fail_over():
        lose()
        with connect(sites) as client:
            assert client.produce(topic, batch(*[b"new"] * 9)) == (0, 1)

    run([*java("Clients", profile=""), sites.bootstrap, topic, "truncation"], fail_over)


@pytest.fixture(scope="module")
def trios(tmp_path_factory):
    home = tmp_path_factory.mktemp("trios")
    with Sites(home, 3) as pair:
        yield pair.start()
    shutil.rmtree(home)


@pytest.mark.slow
@pytest.mark.parametrize("kind", [pytest.param("plain", marks=pytest.mark.extended), "idempotent", "transactional"])
def test_producers_that_list_both_clusters_reach_the_primary(trios, kind):
    topic, options = create_topic(trios.primary.bootstrap, 1), {"enable_idempotence": kind != "plain"}
    trios.wait_until_copied()

    def write(client):
        if kind == "transactional":
            client.begin_transaction()
        send(client, topic, [b"v"])
        if kind == "transactional":
            client.commit_transaction(TIMEOUT)
        return client

    def new():
        if kind == "transactional":
            return transactional(trios.bootstrap, unique("id"))
        return producer(trios.bootstrap, **options)

    clients = [write(new()) for _ in range(10)]
    assert len(read_all(trios.standby.bootstrap, topic)) <= 10
    trios.switch()
    for client in clients:
        write(client)
    assert len(read_all(trios.primary.bootstrap, topic)) == 20


@pytest.mark.slow
def test_java_producers_that_list_both_clusters_reach_the_primary(trios):
    topic = create_topic(trios.primary.bootstrap, 1)
    trios.wait_until_copied()
    run([*java("Clients", profile=""), trios.bootstrap, topic, "both"], trios.switch)
    assert len(read_all(trios.primary.bootstrap, topic)) == 20


def test_a_member_is_told_to_retry_during_a_switchover(sites):
    def answers(cluster, member):
        with Client(cluster.leader().port) as client:
            return [client.call("Heartbeat", **member)["error"], *errors(client.call("OffsetCommit", **member, topics=one(topic, offset=0)))]

    with connect(sites) as client:
        topic, member = client.create("orders", 1), client.join("billing")
    sites.wait_until_copied()
    assert answers(sites.standby, member) == [NOT_COORDINATOR] * 2
    queen("standby", "demote", "--yes", "--url", sites.primary.leader().url)
    assert answers(sites.primary, member) == [NOT_COORDINATOR] * 2
    assert answers(sites.primary, member | {"member": "stranger"}) == [UNKNOWN_MEMBER] * 2
    queen("standby", "promote", "--yes", "--url", sites.primary.leader().url)
    assert answers(sites.primary, member) == [0, 0]
    sites.switch()
    assert (answers(sites.standby, member), answers(sites.primary, member)) == ([NOT_COORDINATOR] * 2, [0, 0])

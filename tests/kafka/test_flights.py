"""A transactional consume-transform-produce loop over a month of flights, on three nodes whose leader is killed repeatedly."""

import json
import lzma
import os
import threading
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from clients import (
    PARTITIONS,
    TIMEOUT,
    admin,
    consumer,
    only,
    producer,
    read_all,
    retry,
    transactional,
)
from confluent_kafka import OFFSET_BEGINNING, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import NewTopic
from nodes import Cluster

pytestmark = pytest.mark.slow

FLIGHTS = Path(__file__).parents[2] / "data" / "flights-2013-01.jsonl.xz"
SECONDS = int(os.environ.get("QUEEN_TEST_KAFKA_SECONDS", "300"))
KILL_INTERVAL = 20
TRANSACTION_SECONDS = 0.25


def transform(line):
    flight = json.loads(line)
    fields = ("carrier", "flight", "day", "origin", "sched_dep_time", "dep_delay")
    return " ".join(flight[field] for field in fields).encode()


def feed(bootstrap, flights, stop):
    """Produces the flights at an even rate."""
    client = producer(bootstrap, enable_idempotence=True)
    errors = []
    start = time.monotonic()
    for number, (key, line) in enumerate(flights):
        if stop.wait(start + SECONDS * number / len(flights) - time.monotonic()):
            return
        client.produce("flights", line, key, on_delivery=lambda error, _: error and errors.append(error))
        client.poll(0)
    assert client.flush(TIMEOUT) == 0
    assert errors == []


def kill_leaders(cluster, stop):
    start = time.monotonic()
    schedule = range(KILL_INTERVAL, SECONDS, KILL_INTERVAL)
    for second in schedule:
        if stop.wait(start + second - time.monotonic()):
            return 0
        leader = cluster.leader()
        leader.kill()
        cluster.leader()
        leader.start()
    return len(schedule)


class Pipeline:
    """The application. It keeps a transaction open most of the time, so that most kills interrupt one."""

    def __init__(self, bootstrap, source):
        self.bootstrap = bootstrap
        self.source = source
        self.sink = transactional(bootstrap, "delays")
        self.counts = Counter()
        self.committed = {}
        self.pending = {}
        self.revoked = False
        source.subscribe(["flights"], on_revoke=self.revoke, on_lost=self.revoke)

    def revoke(self, *_):
        self.revoked = bool(self.pending)

    def step(self):
        try:
            self.transact()
        except KafkaException as exception:
            self.recover(exception.args[0])

    def transact(self):
        self.pending, self.revoked = {}, False
        self.sink.begin_transaction()
        end = time.monotonic() + TRANSACTION_SECONDS
        while time.monotonic() < end and not self.revoked:
            message = self.source.poll(0.05)
            if message is not None:
                assert message.error() is None
                self.pending[message.partition()] = message.offset() + 1
                self.sink.produce("delays", transform(message.value()), message.key())
        if self.revoked:
            self.abort()
            return
        offsets = [TopicPartition("flights", *position) for position in self.pending.items()]
        if offsets:
            retry(lambda: self.sink.send_offsets_to_transaction(offsets, self.source.consumer_group_metadata(), TIMEOUT))
        retry(lambda: self.sink.commit_transaction(TIMEOUT))
        self.committed |= self.pending
        self.counts["transactions"] += bool(offsets)

    def abort(self):
        retry(lambda: self.sink.abort_transaction(TIMEOUT))
        self.counts["aborted transactions"] += 1
        self.rewind()

    def recover(self, error):
        print(f"recovering from {error}")
        if error.txn_requires_abort():
            try:
                self.abort()
            except KafkaException as exception:
                self.recover(exception.args[0])
            return
        # librdkafka treats INVALID_TXN_STATE as fatal, and reports it as _FATAL if it arrived in the background.
        assert error.code() in (KafkaError.INVALID_TXN_STATE, KafkaError._FATAL), error
        self.counts["lost transactions"] += 1
        self.sink = transactional(self.bootstrap, "delays")
        self.rewind()

    def rewind(self):
        positions = retry(lambda: self.source.committed([TopicPartition("flights", number) for number in range(PARTITIONS)], TIMEOUT))
        assert [position.error for position in positions] == [None] * PARTITIONS
        self.committed = {position.partition: position.offset for position in positions if position.offset >= 0}
        assigned = [each.partition for each in self.source.assignment()]
        if assigned:
            self.source.assign([TopicPartition("flights", number, self.committed.get(number, OFFSET_BEGINNING)) for number in assigned])


def by_key(records):
    grouped = defaultdict(list)
    for key, value in records:
        grouped[key].append(value)
    return grouped


def test_every_flight_has_one_output_in_order_despite_leader_kills(tmp_path, capsys):
    flights = [(json.loads(line)["tailnum"].encode(), line) for line in lzma.decompress(FLIGHTS.read_bytes()).splitlines()]
    stop = threading.Event()
    with Cluster(tmp_path) as cluster, ThreadPoolExecutor() as pool:
        cluster.start()
        client = admin(cluster.bootstrap)
        for topic in ("flights", "delays"):
            only(client.create_topics([NewTopic(topic, PARTITIONS)]))
        del client
        with consumer(cluster.bootstrap, "delays") as source:
            pipeline = Pipeline(cluster.bootstrap, source)
            feeder = pool.submit(feed, cluster.bootstrap, flights, stop)
            killer = pool.submit(kill_leaders, cluster, stop)
            deadline = time.monotonic() + SECONDS + 2 * TIMEOUT
            try:
                while sum(pipeline.committed.values()) < len(flights):
                    assert time.monotonic() < deadline, (pipeline.committed, pipeline.counts)
                    for task in (feeder, killer):
                        if task.done():
                            task.result()
                    pipeline.step()
                feeder.result()
                kills = killer.result()
            finally:
                stop.set()
        inputs, outputs = (read_all(cluster.bootstrap, topic) for topic in ("flights", "delays"))

    with capsys.disabled():
        print("\nflights:", {"inputs": len(inputs), "outputs": len(outputs), "kills": kills, **pipeline.counts})
    assert kills > 0, f"QUEEN_TEST_KAFKA_SECONDS must be greater than {KILL_INTERVAL}"
    assert by_key((each.key(), each.value()) for each in inputs) == by_key(flights)
    assert by_key((each.key(), each.value()) for each in outputs) == by_key((key, transform(line)) for key, line in flights)

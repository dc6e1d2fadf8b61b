"""Transactional requests that arrive late or twice."""

import random
from contextlib import ExitStack

import pytest
from clients import create_topic, unique
from jvm import ApacheKafka, java, run
from nodes import HOST, Cluster, Node, until
from relay import Relay
from sites import LOSSES, Sites
from wire import APIS, TRANSACTIONAL, Client, Transactional, batch, errors, one

# Those of a node that does not lead, and of a write whose outcome is unknown.
RETRIABLE = {3, 6, 7, 14, 15, 16, 56}
SEEDS_PER_RUN = 25


@pytest.mark.parametrize("kind", [pytest.param("queen", marks=pytest.mark.extended), pytest.param("apache", marks=pytest.mark.slow)])
def test_a_late_abort_of_the_java_client_does_not_split_the_next_transaction(tmp_path, kind):
    with ExitStack() as stack:
        relay = stack.enter_context(Relay(APIS["EndTxn"].key))
        if kind == "apache":
            broker = ApacheKafka(tmp_path, {"advertised.listeners": f"PLAINTEXT://{relay.address}"})
        else:
            broker = Node(tmp_path, QUEEN_KAFKA_ADVERTISED_ADDR=relay.address)
        relay.start(stack.enter_context(broker).start().port)
        stack.callback(relay.shutdown)

        def deliver():
            with Client(broker.port) as client:
                client.socket.sendall(relay.held)
                client.frame()

        run([*java("Clients", profile=""), relay.address, create_topic(f"{HOST}:{broker.port}", 2), "late"], deliver)


@pytest.mark.control
def test_each_transaction_has_its_own_epoch(client):
    topic, sender = client.create(unique("topic"), 1), Transactional(client, unique("id"))
    first = sender.epoch

    def produce(epoch, value):
        records = batch(value, attributes=TRANSACTIONAL, sequence=(sender.producer, first + epoch, 0))
        return errors(client.call("Produce", 12, transactional_id=sender.name, topics=one(topic, records=records)))

    def end(epoch, commit):
        ended = client.call("EndTxn", 5, transactional_id=sender.name, producer=sender.producer, epoch=first + epoch, commit=commit)
        return ended["error"] or ended["epoch"] - first

    assert (end(0, True), produce(0, b"aborted"), end(0, False), end(0, False), end(0, True)) == (48, [0], 1, 1, 48)
    assert (produce(1, b"kept"), produce(0, b"late"), end(0, False)) == ([0], [47], 90)
    assert (end(1, True), end(1, True), end(1, False), end(2, True), end(2, False), end(1, True)) == (2, 2, 48, 48, 3, 90)


def test_the_last_epoch_is_followed_by_a_new_producer_id(broker, client):
    name, row = unique("id"), {"producerId": 5, "epoch": 32766, "timeoutMs": 60_000, "state": "empty"}
    assert broker.http("PUT", f"/api/v1/kv/queen-kafka/qk:txn:{name}", {"value": row, "forever": True})[0] == 200
    ended, again = (client.call("EndTxn", 5, transactional_id=name, producer=5, epoch=32766, commit=False) for _ in range(2))
    assert (ended["error"], ended["epoch"], ended["producer"] != 5, again) == (0, 0, True, ended)


class Failed(Exception):
    pass


class Producer:
    """One seed: a topic, and a client whose requests are delayed, repeated and left without a response.

    With every fourth seed it is an older client, which has one epoch for all its transactions. Kafka cannot protect that from a late end,
    offset or unconfirmed write, so those arrive within their transaction.
    """

    def __init__(self, seed, world):
        self.random, self.world, self.name, self.is_old = random.Random(seed), world, f"seed-{seed}", seed % 4 == 1
        self.late, self.own, self.sequences = [], {}, [0, 0]
        # The records of the transactions whose commit was sent, and the numbers of the confirmed ones that no loss can have reached.
        self.sent, self.confirmed, self.number = {}, set(), 0
        self.steps = self.run()

    def step(self):
        if self.late and self.random.random() < 0.3:
            self.world.send(*self.late.pop(self.random.randrange(len(self.late))))
        next(self.steps)

    def call(self, name, version, may_give_up=False, **fields):
        request = (name, version, {"transactional_id": self.name, **fields})
        while True:
            yield
            chance = self.random.random()
            if chance < (0.03 if name == "InitProducerId" and not fields.get("producer") else 0.3):
                self.late.append(request)
                if chance < 0.05 and may_give_up and not self.is_old:
                    raise Failed
                if chance < 0.15:
                    continue
            response = self.world.send(*request)
            codes = set(errors(response)) - {0}
            if response is not None and not codes:
                return response
            if codes - RETRIABLE:
                raise Failed

    def init(self, **current):
        issued = yield from self.call("InitProducerId", 4, timeout=600_000, **current)
        self.own, self.sequences = {"producer": issued["producer"], "epoch": issued["epoch"]}, [0, 0]

    def write(self, records):
        for part in range(self.random.randint(2, 4)):
            index, value = part % 2, b"%d.%d" % (self.number, part)
            if self.is_old or self.random.random() < 0.2:
                yield from self.call("AddPartitionsToTxn", 3, True, **self.own, topics=[{"name": self.name, "partitions": [index]}])
            data = batch(value, attributes=TRANSACTIONAL, sequence=(*self.own.values(), self.sequences[index]))
            yield from self.call("Produce", 11 if self.is_old else 12, True, topics=one(self.name, index=index, records=data))
            self.sequences[index] += 1
            records.append(value)
        if self.is_old or self.random.random() < 0.2:
            yield from self.call("AddOffsetsToTxn", 3, True, **self.own, group=self.name)
        offset = one(self.name, offset=self.number)
        yield from self.call("TxnOffsetCommit", 3 if self.is_old else 5, True, **self.own, group=self.name, topics=offset)

    def end(self, commit):
        ended = yield from self.call("EndTxn", 3 if self.is_old else 5, **self.own, commit=commit)
        if self.is_old:
            self.late = [it for it in self.late if it[0] not in ("EndTxn", "TxnOffsetCommit")]
        else:
            self.own, self.sequences = {"producer": ended["producer"], "epoch": ended["epoch"]}, [0, 0]

    def transaction(self):
        self.number += 1
        records, commits = [], self.random.random() < 0.7
        try:
            yield from self.write(records)
        except Failed:
            if self.is_old:
                raise
            commits = False
        if commits:
            self.sent[self.number] = records
        yield from self.end(commits)
        if commits and not self.world.will_lose:
            self.confirmed.add(self.number)
        if self.random.random() < 0.1:
            yield from self.init(**self.own)

    def run(self):
        while True:
            try:
                yield from self.init()
                while True:
                    yield from self.transaction()
            except Failed:
                continue

    def check(self, client):
        found = {}
        for value in client.values(self.name) + client.values(self.name, 1):
            found.setdefault(int(value.split(b".")[0]), []).append(value)
        for number, records in found.items():
            assert sorted(records) == self.sent.get(number), f"{self.name}: transaction {number}"
        assert self.confirmed <= found.keys(), self.name
        assert client.committed(self.name, self.name) == [(0, max(found, default=-1))], self.name
        return len(found)


class World:
    """The producers of one run. They share the brokers and their failures."""

    def __init__(self, run, leader):
        self.leader, self.client, self.will_lose = leader, None, False
        self.producers = [Producer(seed, self) for seed in range(run * SEEDS_PER_RUN, (run + 1) * SEEDS_PER_RUN)]
        with Client(leader().port) as client:
            for producer in self.producers:
                client.create(producer.name, 2)

    def send(self, name, version, fields):
        """The response, or None if the connection has ended."""
        self.client = self.client or Client(self.leader().port)
        try:
            return self.client.call(name, version, **fields)
        except OSError:
            self.disconnect()
            return None

    def disconnect(self):
        if self.client:
            self.client.socket.close()
        self.client = None

    def work(self):
        """Returns the number of transactions that readers see afterwards."""
        for _ in range(30):
            for producer in self.producers:
                producer.step()
        self.disconnect()
        with Client(self.leader().port) as client:
            until(lambda: not any(errors(client.call("OffsetFetch", group="any", topics=None))))
            return sum(producer.check(client) for producer in self.producers)


@pytest.mark.parametrize("run", [pytest.param(run, marks=pytest.mark.slow if run else pytest.mark.extended) for run in range(8)])
def test_readers_see_whole_transactions_across_switchovers_and_losses(tmp_path, run):
    with Sites(tmp_path) as sites:
        sites.start()
        world = World(run, lambda: sites.primary.leader())
        for event in random.Random(run).sample(["switch", "switch", "restart", "promotion", LOSSES[1 + run % 3]], 5):
            world.work()
            if event in LOSSES:
                lose, world.will_lose = sites.keep(event), True
                world.work()
                lose()
                world.will_lose = False
            else:
                getattr(sites, event)()
        assert world.work() > 2 * SEEDS_PER_RUN


@pytest.mark.slow
@pytest.mark.parametrize("run", range(8))
def test_readers_see_whole_transactions_across_leader_changes(tmp_path, run):
    with Cluster(tmp_path) as cluster:
        cluster.start().wait_for_version()
        world = World(run, cluster.leader)
        for _ in range(2):
            world.work()
            cluster.transfer()
            world.work()
            leader = cluster.leader()
            leader.kill()
            leader.start()
        assert world.work() > 2 * SEEDS_PER_RUN

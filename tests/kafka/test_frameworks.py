"""Kafka Streams, Kafka Connect, Flink, franz-go and Kafka's tools, against three nodes and against Apache Kafka.

While the flights arrive, the leader is killed and transferred in turn. Nothing restarts a task.
"""

import json
import lzma
import os
import subprocess
import time
import urllib.request
from collections import Counter, defaultdict
from pathlib import Path

import pytest
from clients import TIMEOUT, consumer, create_topic, poll, producer, send, unique
from jvm import LIMIT, java, properties, run, running, start
from nodes import HOST, OPENER, reserve_ports, until

pytestmark = pytest.mark.slow

FLIGHTS = Path(__file__).parents[2] / "data" / "flights-2013-01.jsonl.xz"
SECONDS = int(os.environ.get("QUEEN_TEST_KAFKA_SECONDS", "300"))
DISRUPTION_INTERVAL = 20


@pytest.fixture(scope="module", params=["queen", "apache"])
def brokers(request, tmp_path_factory):
    with start(request.param, tmp_path_factory.mktemp(request.param)) as started:
        yield started


@pytest.fixture(scope="module")
def flights():
    return lzma.decompress(FLIGHTS.read_bytes()).splitlines()


def pipeline(brokers, flights, feed, output, check):
    """Feeds the flights at an even rate, from the first output on. Returns the committed records of the output topic."""
    seconds = SECONDS if brokers.cluster else min(SECONDS, DISRUPTION_INTERVAL)
    records, fed, disruptions = [], 1, 0
    with consumer(brokers.bootstrap, unique("reader"), session_timeout_ms=60_000) as reader:
        reader.subscribe([output])

        def read():
            check()
            while (message := poll(reader)) is not None:
                records.append((message.key(), message.value()))
            return len(records)

        feed(flights[:1])
        until(read, LIMIT)
        began = time.monotonic()
        while fed < len(flights):
            elapsed = time.monotonic() - began
            due = max(fed, int(len(flights) * elapsed / seconds))
            feed(flights[fed:due])
            fed = due
            if DISRUPTION_INTERVAL * (disruptions + 1) <= elapsed < seconds:
                disruptions += 1
                (brokers.kill if disruptions % 2 else brokers.transfer)()
            read()
        until(lambda: read() >= len(flights), LIMIT)
    assert disruptions > 0 or not brokers.cluster, f"QUEEN_TEST_KAFKA_SECONDS must be greater than {DISRUPTION_INTERVAL}"
    return records


def feeder(brokers, topic):
    client = producer(brokers.bootstrap, enable_idempotence=True)

    def feed(lines):
        for line in lines:
            client.produce(topic, line, json.loads(line)["tailnum"])
        assert client.flush(TIMEOUT) == 0

    return feed


def test_streams_counts_exactly(brokers, flights, tmp_path):
    source, sink = create_topic(brokers.bootstrap), create_topic(brokers.bootstrap)
    with running([*java("StreamsCount"), brokers.bootstrap, source, sink, str(tmp_path)], tmp_path / "log") as check:
        records = pipeline(brokers, flights, feeder(brokers, source), sink, check)
    counts = defaultdict(list)
    for carrier, count in records:
        counts[carrier.decode()].append(int(count))
    expected = Counter(json.loads(line)["carrier"] for line in flights)
    assert counts == {carrier: list(range(1, total + 1)) for carrier, total in expected.items()}


def test_flink_copies_exactly_after_a_restore(brokers, flights, tmp_path):
    source, sink, log = create_topic(brokers.bootstrap), create_topic(brokers.bootstrap), tmp_path / "log"
    with running([*java("FlinkCopy", "flink"), brokers.bootstrap, source, sink], log) as check:
        records = pipeline(brokers, flights, feeder(brokers, source), sink, check)
    assert "failing on purpose" in log.read_text()
    assert Counter(value for _, value in records) == Counter(flights)


def test_connect_copies_a_file_exactly(brokers, flights, tmp_path):
    topic, name = create_topic(brokers.bootstrap, 1), unique("connect")
    source, sink = tmp_path / "source", tmp_path / "sink"
    source.touch()

    def feed(lines):
        with source.open("ab") as file:
            file.writelines(line + b"\n" for line in lines)

    def create(connector, config):
        body, headers = json.dumps(config).encode(), {"content-type": "application/json"}
        check()
        try:
            return OPENER.open(urllib.request.Request(f"{url}/connectors/{connector}/config", body, headers, method="PUT"), timeout=90).read()
        except OSError as error:
            print(error)
            return None

    with reserve_ports() as ports:
        url = f"http://{HOST}:{ports.getsockname()[1]}"
        settings = {
            "bootstrap.servers": brokers.bootstrap,
            "group.id": name,
            "listeners": url,
            "exactly.once.source.support": "enabled",
            "plugin.discovery": "service_load",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "consumer.isolation.level": "read_committed",
            "offset.flush.interval.ms": 1000,
        }
        for store in ("config", "offset", "status"):
            settings |= {f"{store}.storage.topic": f"{name}-{store}", f"{store}.storage.replication.factor": 1}
        command = [*java("org.apache.kafka.connect.cli.ConnectDistributed"), properties(tmp_path / "worker.properties", settings)]
        with running(command, tmp_path / "log") as check:
            reading = {"connector.class": "FileStreamSource", "file": str(source), "topic": topic, "exactly.once.support": "required"}
            until(lambda: create("source", reading), LIMIT)
            until(lambda: create("sink", {"connector.class": "FileStreamSink", "file": str(sink), "topics": topic}), LIMIT)
            records = pipeline(brokers, flights, feed, topic, check)
            until(lambda: sink.stat().st_size >= source.stat().st_size, LIMIT)
    assert [value for _, value in records] == flights
    assert sink.read_bytes().splitlines() == flights


def test_franz_go(brokers, tmp_path):
    program = str(tmp_path / "franz")
    build = [os.environ.get("QUEEN_TEST_GO", "go"), "build", "-gcflags=all=-N -l", "-o", program]
    subprocess.run(build, cwd=Path(__file__).parent / "franz", check=True, timeout=900)
    run([program, brokers.bootstrap, create_topic(brokers.bootstrap, 1), create_topic(brokers.bootstrap, 1)], brokers.transfer)


def test_the_standard_tools(brokers, tmp_path):
    topic, group = unique("topic"), unique("group")

    def tool(name, *arguments):
        main = name if name.startswith("kafka.") else f"org.apache.kafka.tools.{name}"
        return run([*java(main), "--bootstrap-server", brokers.bootstrap, *arguments])

    def lag():
        lines = tool("consumer.group.ConsumerGroupCommand", "--describe", "--group", group).splitlines()
        return [line.split()[2:6] for line in lines if line.startswith(group)]

    tool("TopicCommand", "--create", "--topic", topic, "--partitions", "1")
    tool("kafka.admin.ConfigCommand", "--alter", "--topic", topic, "--add-config", "retention.ms=86400000")
    assert "retention.ms=86400000" in tool("TopicCommand", "--describe", "--topic", topic)
    command = [*java("org.apache.kafka.tools.ConsoleProducer"), "--bootstrap-server", brokers.bootstrap, "--topic", topic]
    subprocess.run(command, input=b"a\nb\n", check=True, timeout=LIMIT)
    assert tool("consumer.ConsoleConsumer", "--topic", topic, "--group", group, "--from-beginning", "--max-messages", "2") == "a\nb\n"
    send(producer(brokers.bootstrap), topic, [b"c"])
    assert lag() == [["0", "2", "3", "1"]]
    tool("consumer.group.ConsumerGroupCommand", "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute")
    assert lag() == [["0", "0", "3", "3"]]
    assert group in tool("GroupsCommand", "--list")
    (tmp_path / "offsets").write_text(json.dumps({"partitions": [{"topic": topic, "partition": 0, "offset": 1}]}))
    tool("DeleteRecordsCommand", "--offset-json-file", str(tmp_path / "offsets"))
    assert tool("GetOffsetShell", "--topic", topic, "--time", "earliest") == f"{topic}:0:1\n"
    assert f"{topic}-0" in tool("LogDirsCommand", "--describe", "--topic-list", topic)
    assert "TransactionalId" in tool("TransactionsCommand", "list")
    assert "successful" in tool("consumer.group.ConsumerGroupCommand", "--delete", "--group", group)
    tool("TopicCommand", "--delete", "--topic", topic)

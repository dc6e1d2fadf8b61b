"""kcat, whose librdkafka is older than that of confluent-kafka."""

import json
import re
import subprocess

import pytest
from clients import JWT, TIMEOUT, token, unique
from nodes import Node

pytestmark = pytest.mark.slow


def run(node, *arguments, stdin=""):
    return subprocess.run(["kcat", "-b", node.bootstrap, *arguments], input=stdin, capture_output=True, text=True, timeout=TIMEOUT)


def kcat(node, *arguments, stdin=""):
    done = run(node, *arguments, stdin=stdin)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_metadata(broker):
    kcat(broker, "-P", "-t", "listed", stdin="a\n")
    metadata = json.loads(kcat(broker, "-L", "-J"))
    assert [each["name"] for each in metadata["brokers"]] == [broker.bootstrap]
    assert [len(each["partitions"]) for each in metadata["topics"] if each["topic"] == "listed"] == [4]


def test_keys_headers_and_nulls(broker):
    topic = unique("topic")
    kcat(broker, "-P", "-t", topic, "-p", "1", "-K:", "-Z", "-H", "trace=1", "-H", "trace=2", stdin="a:first\nb:\n:third\n")
    lines = kcat(broker, "-C", "-e", "-t", topic, "-Z", "-f", "%p %o %k %s %h\n").splitlines()
    assert lines == ["1 0 a first trace=1,trace=2", "1 1 b NULL trace=1,trace=2", "1 2 NULL third trace=1,trace=2"]


@pytest.mark.parametrize("codec", ["gzip", "snappy", "lz4", "zstd"])
def test_batches_are_sent_compressed(broker, codec):
    topic, text = unique(codec), "".join(f"{number} {'flight ' * 100}\n" for number in range(100))
    done = run(broker, "-P", "-t", topic, "-p", "0", "-X", f"compression.codec={codec}", "-d", "msg", stdin=text)
    assert done.returncode == 0, done.stderr
    # The client silently sends uncompressed batches if the broker's API versions look too old.
    batches = re.findall(r"Produce MessageSet with \d+ message\(s\) \((\d+) bytes.*, (\w+)\)", done.stderr)
    assert {name for _, name in batches} == {codec}
    assert sum(int(size) for size, _ in batches) < len(text) / 4
    assert kcat(broker, "-C", "-e", "-t", topic) == text


def test_a_group_resumes_at_its_commit(broker):
    topic, group = unique("topic"), unique("group")
    for text in ("a\nb\n", "c\n"):
        kcat(broker, "-P", "-t", topic, "-p", "0", stdin=text)
        assert kcat(broker, "-G", group, "-e", "-X", "auto.offset.reset=earliest", topic) == text


def test_offsets(broker):
    topic = unique("topic")
    kcat(broker, "-P", "-t", topic, "-p", "0", stdin="a\nb\nc\n")
    for time, offset in [(-2, 0), (-1, 3), (1, 0), (4_000_000_000_000, -1)]:
        assert kcat(broker, "-Q", "-t", f"{topic}:0:{time}") == f"{topic} [0] offset {offset}\n"
    assert kcat(broker, "-C", "-e", "-t", topic, "-p", "0", "-o", "-2") == "b\nc\n"


def test_sasl(tmp_path):
    def login(password):
        return ["-Xsecurity.protocol=SASL_PLAINTEXT", "-Xsasl.mechanism=PLAIN", "-Xsasl.username=test", f"-Xsasl.password={password}"]

    with Node(tmp_path, **JWT) as node:
        options = login(token(node.start(), "--role", "read-write"))
        kcat(node, *options, "-P", "-t", "orders", stdin="a\n")
        assert kcat(node, *options, "-C", "-e", "-t", "orders") == "a\n"
        refused = run(node, *login("wrong"), "-L", "-m", "2")
        assert refused.returncode != 0
        assert "Bad token header" in refused.stderr


def test_the_default_of_1024_partitions(tmp_path):
    with Node(tmp_path) as node:
        del node.settings["QUEEN_KAFKA_DEFAULT_PARTITIONS"]
        lines = [f"key{number}:{number}" for number in range(3000)]
        kcat(node.start(), "-P", "-t", "wide", "-K:", stdin="\n".join(lines) + "\n")
        assert "with 1024 partitions" in kcat(node, "-L", "-t", "wide")
        assert sorted(kcat(node, "-C", "-e", "-t", "wide", "-K:").splitlines()) == sorted(lines)
        assert sorted(kcat(node, "-G", "all", "-e", "-K:", "-X", "auto.offset.reset=earliest", "wide").splitlines()) == sorted(lines)

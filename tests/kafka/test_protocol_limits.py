"""The limits on input, each on a node with 1 GiB of memory. The kernel enforces that through RLIMIT_DATA, so this needs Linux."""

import gzip
import re
import select
import shutil
import struct
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import pytest
from nodes import Node, until
from wire import (
    GZIP,
    TRANSACTIONAL,
    Client,
    Record,
    Transactional,
    batch,
    errors,
    one,
    partitions,
    raw_batch,
    records,
    request,
)

pytestmark = pytest.mark.slow

MIB = 1 << 20
CAP = 1024 * MIB
ITEMS_MAX = 131_072
TOPIC = "topic"


def settings(**values):
    return pytest.mark.parametrize("node", [{f"QUEEN_KAFKA_{name}": str(it) for name, it in values.items()}], indirect=True, ids=[""])


@pytest.fixture
def node(request, tmp_path):
    """After the test, the node must still serve, and must have stayed below the cap."""
    with Node(tmp_path, QUEEN_MEMORY_LIMIT_BYTES=str(CAP), **getattr(request, "param", {})) as node:
        node.launch(shutil.which("prlimit") or "prlimit", f"--data={CAP}", "--core=0")
        until(node.health)
        with Client(node.port) as client:
            client.create(TOPIC)
        yield node

        def serves():
            with suppress(ConnectionError), Client(node.port) as client:
                return client.produce(TOPIC, batch(bytes(30_000)), 3)[0] == 0 and client.values(TOPIC, 3)[-1:] == [bytes(30_000)]

        until(lambda: node.health() and serves())
        peak = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) << 10
        print(f"\n{request.node.name}: peak {peak // MIB} MiB")
        assert peak < CAP
        assert "panicked" not in node.log()


@pytest.fixture
def connect(node):
    """Opens connections that stay open until the test ends."""
    with ExitStack() as stack:
        yield lambda: stack.enter_context(Client(node.port, timeout=120))


@pytest.fixture
def client(connect):
    return connect()


def at_once(connect, count, name, frame, version=None):
    """Sends a frame on many connections. Returns one decoded response, and how many connections got a response."""

    def exchange(client):
        try:
            client.socket.sendall(frame)
            client.frame()
        except ConnectionError:
            return False
        return True

    with ThreadPoolExecutor(count) as pool:
        answered = sum(pool.map(exchange, [connect() for _ in range(count)]))
    client = connect()
    client.socket.sendall(frame)
    return client.receive((name, version, 0)), answered


def offer(clients, data, seconds):
    """Sends as much of the data on each connection as the broker takes within the time."""
    left, deadline = {client.socket: memoryview(data) for client in clients}, time.monotonic() + seconds
    while left and (remaining := deadline - time.monotonic()) > 0:
        for each in select.select([], list(left), [], remaining)[1]:
            try:
                left[each] = left[each][each.send(left[each][:65536]) :]
            except ConnectionError:
                left[each] = b""
            if not left[each]:
                del left[each]


def zeros(size):
    return batch(bytes(size), attributes=GZIP)


@settings(MAX_CONNECTIONS=50)
def test_connections(node, connect):
    def served():
        with suppress(ConnectionError):
            client = connect()
            return client.call("ApiVersions") and client

    clients = [until(served) for _ in range(50)]
    assert connect().is_closed()
    until(lambda: "QUEEN_KAFKA_MAX_CONNECTIONS" in node.log())
    clients[0].socket.close()
    until(served)


@settings(MAX_REQUEST_BYTES=100_000)
def test_request_size(client):
    frame = request("Produce", topics=one(TOPIC, records=batch(b"v")))[4:]
    client.socket.sendall(struct.pack(">i", 100_000) + frame.ljust(100_000, b"\0"))
    assert errors(client.receive(("Produce", None, 0))) == [0]
    client.socket.sendall(struct.pack(">i", 100_001))
    assert client.is_closed()


@settings(FRAME_READ_TIMEOUT_MS=500, IDLE_TIMEOUT_MS=2000)
def test_timeouts(node, connect):
    idle, waiting, *slow = (connect() for _ in range(4))
    sent = waiting.send("Fetch", wait=3000, topics=one(TOPIC))
    slow[0].socket.sendall(b"\0")
    slow[1].socket.sendall(request("ApiVersions")[:-1])
    assert all(client.is_closed() for client in [*slow, idle])
    assert errors(waiting.receive(sent)) == [0, 0]
    until(lambda: node.log().count("not complete within QUEEN_KAFKA_FRAME_READ_TIMEOUT_MS") == 2)


def test_announced_frames_do_not_stall_other_clients(connect, client):
    for _ in range(200):
        connect().socket.sendall(struct.pack(">i", 100 * MIB))
    client.socket.settimeout(20)
    for offset in range(5):
        assert client.produce(TOPIC, batch(bytes(500_000))) == (0, offset)


def test_unfinished_frames_wait_in_their_sockets(connect, client):
    offer([connect() for _ in range(30)], struct.pack(">i", 100 * MIB) + bytes(100 * MIB - 1), 4)
    client.socket.settimeout(20)
    assert client.produce(TOPIC, batch(bytes(500_000))) == (0, 0)


def test_batches_that_inflate_too_far(connect, client):
    frame = request("Produce", topics=one(TOPIC, records=raw_batch(gzip.compress(bytes(64 * MIB)) * 32, 1, GZIP)))
    response, answered = at_once(connect, 20, "Produce", frame)
    assert (errors(response), answered) == ([10], 20)
    # This one fits when decompressed, but not as an envelope.
    assert client.produce(TOPIC, zeros(49 * MIB)) == (10, -1)
    assert errors(client.call("Produce", topics=one(TOPIC, index=1, records=zeros(MIB)) * 60))[-1] == 10
    assert client.offset(TOPIC) == 0


def test_the_largest_records(connect, client):
    response, answered = at_once(connect, 4, "Produce", request("Produce", topics=one(TOPIC, records=zeros(47 * MIB))))
    assert (errors(response), answered) == ([0], 4)
    assert client.offset(TOPIC) == 5


def test_many_consumers_of_a_large_first_record(connect, client):
    assert client.produce(TOPIC, zeros(16 * MIB)) == (0, 0)
    response, answered = at_once(connect, 40, "Fetch", request("Fetch", max_bytes=1, topics=one(TOPIC)))
    assert answered == 40
    assert records(partitions(response)[0]["records"], check=False) == {0: Record(bytes(16 * MIB))}


def test_a_large_record_wakes_many_consumers(connect, client):
    consumers = [connect() for _ in range(60)]
    for consumer in consumers:
        consumer.send("Fetch", wait=30_000, topics=one(TOPIC, max_bytes=MIB))
    client.call("Fetch", wait=300, topics=one(TOPIC))
    assert client.produce(TOPIC, zeros(16 * MIB)) == (0, 0)
    with ThreadPoolExecutor(len(consumers)) as pool:
        assert max(pool.map(lambda consumer: len(consumer.frame()), consumers)) > 16 * MIB


@pytest.mark.parametrize("node", [{"QUEEN_RAFT_ENTRY_MAX_BYTES": "65536"}], indirect=True, ids=[""])
def test_the_entry_limit_applies_to_each_batch(client):
    assert client.produce(TOPIC, batch(b"small", bytes(70_000), b"small")) == (10, -1)
    assert client.offset(TOPIC) == 0
    client.socket.sendall(request("Produce", topics=one(TOPIC, records=batch(bytes(20_000)))) * 20)
    results = [partitions(client.receive(("Produce", None, 0)))[0] for _ in range(20)]
    assert [(it["error"], it["offset"]) for it in results] == [(0, offset) for offset in range(20)]


def test_records_of_one_request(connect, client):
    record = Record(None).encode(0, 0)
    assert client.produce(TOPIC, raw_batch(gzip.compress(record * (ITEMS_MAX + 1)), ITEMS_MAX + 1, GZIP)) == (10, -1)
    frame = request("Produce", topics=one(TOPIC, records=raw_batch(gzip.compress(record * ITEMS_MAX), ITEMS_MAX, GZIP)))
    response, answered = at_once(connect, 3, "Produce", frame)
    assert (errors(response), answered, client.offset(TOPIC)) == ([0], 3, 4 * ITEMS_MAX)


def test_a_long_topic_name_is_not_copied_for_each_partition(client):
    topics = [{"name": "n" * 32_767, "partitions": [{"records": batch(b"")}] * 40_000}]
    assert set(errors(client.call("Produce", topics=topics))) <= {3, 17}


def test_decoded_requests_behind_a_waiting_fetch(connect, client):
    small_but_many = request("Produce", 9, topics=[{}] * ITEMS_MAX)
    offer([connect() for _ in range(30)], request("Fetch", wait=30_000, topics=one(TOPIC)) + small_but_many * 8, 5)
    assert errors(client.call("Fetch", wait=5000, topics=one(TOPIC))) == [0, 0]


def test_wide_waiting_fetches(connect, client):
    topic = client.create("n" * 249)
    frame = request("Fetch", 4, wait=500, topics=[{"name": topic, "partitions": [{}] * (ITEMS_MAX - 1)}])
    response, answered = at_once(connect, 12, "Fetch", frame, 4)
    assert answered > 0 and errors(response) == [0] * (ITEMS_MAX - 1)


def test_waiting_fetches_do_not_stall_other_clients(connect, client):
    topic = client.create("wide", 1024)
    asked = [{"name": topic, "partitions": [{"index": index} for index in range(1024)]}]
    offer([connect() for _ in range(200)], request("Fetch", wait=30_000, topics=asked), 5)
    client.socket.settimeout(20)
    # By the second request, the broker has read the fetch requests.
    for offset in range(2):
        response = client.call("Produce", topics=[{"name": TOPIC, "partitions": [{"records": batch(b"v")}] * 500}])
        assert partitions(response)[0]["offset"] == 500 * offset


@settings(FRAME_READ_TIMEOUT_MS=5000)
def test_consumers_that_never_read(node, connect, client):
    for _ in range(4):
        assert client.produce(TOPIC, batch(*[bytes(100_000)] * 60, attributes=GZIP))[0] == 0
    offer([connect() for _ in range(60)], request("Fetch", topics=one(TOPIC)) * 20, 5)
    assert client.produce(TOPIC, batch(b"small"), 1) == (0, 0)
    assert client.values(TOPIC, 1) == [b"small"]
    until(lambda: "does not read its response" in node.log())


def test_metadata(connect, client):
    assert errors(client.call("CreateTopics", topics=[{"name": "wide", "partitions": 10_001}])) == [37]
    wide = [{"name": client.create(f"wide{number:02}", 10_000)} for number in range(11)]
    response, answered = at_once(connect, 20, "Metadata", request("Metadata", topics=wide))
    assert answered > 0
    assert [(it["error"], len(it["partitions"])) for it in response["topics"]] == [(0, 10_000)] * 10 + [(44, 0)]
    names = [{"name": f"t{number}"} for number in range(ITEMS_MAX)]
    codes = [it["error"] for it in client.call("Metadata", topics=names, create=True)["topics"]]
    assert (codes.count(0), codes.count(5)) == (16, ITEMS_MAX - 16)


def test_offset_commit_and_fetch(connect, client):
    names = [client.create(name, 10_000) for name in ("a", "b")]

    def commit(count, metadata):
        asked = [{"index": index, "metadata": metadata} for index in range(count)]
        return set(errors(client.call("OffsetCommit", group="g", topics=[{"name": name, "partitions": asked} for name in names])))

    assert (commit(8193, ""), commit(8192, "m" * 400)) == ({28}, {0})
    asked = [{"name": "a", "partitions": range(ITEMS_MAX - 1)}]
    response, answered = at_once(connect, 10, "OffsetFetch", request("OffsetFetch", group="g", topics=asked))
    assert answered > 0
    assert [it["offset"] for it in partitions(response)] == [0] * 8192 + [-1] * (ITEMS_MAX - 1 - 8192)
    longest = client.create("n" * 249)
    assert [errors(client.call("OffsetCommit", group="g" * size, topics=one(longest))) for size in (162, 163)] == [[0], [24]]


def test_the_largest_offset_metadata(connect, client):
    asked = [{"index": index, "metadata": "m" * 4096} for index in range(8192)]
    topics = [{"name": client.create(name, 8192), "partitions": asked} for name in ("a", "b")]
    assert set(errors(client.call("OffsetCommit", group="g", topics=topics))) == {0}
    # One response has at most 16 MiB of offsets and metadata.
    assert client.call("OffsetFetch", group="g", topics=None)["error"] == 42
    assert set(client.committed("g", "a", range(8192))) == {(42, -1)}
    frame = request("OffsetFetch", group="g", topics=[{"name": "b", "partitions": range(3900)}])
    response, answered = at_once(connect, 60, "OffsetFetch", frame)
    assert answered > 0
    assert [it["metadata"] for it in partitions(response)] == ["m" * 4096] * 3900


def join(client, group, size=0, version=3, session=1_800_000):
    return client.call("JoinGroup", version, group=group, session=session, rebalance=session, protocols=[{"metadata": bytes(size)}])


@settings(GROUP_MAX_MEMBERS=5)
def test_group_members(client):
    assert [join(client, f"g{it}", session=it)["error"] for it in (5999, 6000, 1_800_000, 1_800_001)] == [26, 0, 0, 26]
    assert [join(client, "crowd", version=4)["error"] for _ in range(6)] == [79] * 5 + [81]
    assert join(client, "large", MIB)["error"] == 42
    joined = join(client, "assigned")
    member = {"group": "assigned", "generation": joined["generation"], "member": joined["member"]}
    assert client.call("SyncGroup", **member, assignments=[{"member": joined["member"], "assignment": bytes(MIB + 1)}])["error"] == 42


def test_group_memory_and_describe_groups(connect, client):
    groups = []
    while (joined := join(client, f"g{len(groups)}", MIB - 1000))["error"] == 0 and len(groups) <= 256:
        groups.append(f"g{len(groups)}")
        assert client.call("SyncGroup", group=groups[-1], generation=joined["generation"], member=joined["member"])["error"] == 0
    assert joined["error"] == 15
    names = groups + groups * 10 + [f"absent{number}" for number in range(10_000 - 11 * len(groups))]
    response, answered = at_once(connect, 20, "DescribeGroups", request("DescribeGroups", groups=names))
    assert answered > 0
    assert [it["group"] for it in response["groups"] if it["members"]] == groups
    client.send("DescribeGroups", groups=[*names, "one more"])
    assert client.is_closed()


def test_number_of_groups(client):
    codes = [join(client, f"g{number}")["error"] for number in range(10_001)]
    assert codes == [0] * 10_000 + [15]
    assert len(client.call("ListGroups")["groups"]) == 10_000


def test_a_transaction_takes_no_memory_for_its_records(connect):
    data = gzip.compress(Record(bytes(5 * MIB)).encode(0, 0))
    producers = [Transactional(connect(), f"id{number}") for number in range(40)]
    for producer in producers:
        whole = raw_batch(data, 1, GZIP | TRANSACTIONAL, (producer.producer, producer.epoch, 0))
        assert (producer.add(TOPIC), producer.client.produce(TOPIC, whole, transactional_id=producer.name)[0]) == (0, 0)
    assert [producer.end() for producer in producers] == [0] * 40


def test_number_of_open_transactions(connect):
    def begin(client, numbers):
        return [Transactional(client, f"id{number}", timeout=3_600_000).add(TOPIC) for number in numbers]

    clients = [connect() for _ in range(20)]
    with ThreadPoolExecutor(20) as pool:
        assert list(pool.map(begin, clients, [range(first, 10_000, 20) for first in range(20)])) == [[0] * 500] * 20
    producer = Transactional(clients[0], "one more")
    assert producer.add(TOPIC) == 15
    assert Transactional(clients[0], "id0").epoch == 1
    assert producer.add(TOPIC) == 0


def test_the_oldest_sequences_are_forgotten(client):
    def gap(producer):
        return client.produce(TOPIC, batch(b"v", sequence=(producer, 0, 9)))[0]

    assert [client.produce(TOPIC, batch(b"v", sequence=(producer, 0, 0)))[0] for producer in (0, 1)] == [0, 0]
    # Rejected batches are remembered too, and need no write.
    for first in range(2, 262_145, 65_536):
        rejected = [{"records": raw_batch(b"", 1, sequence=(it, 0, 0))} for it in range(first, min(first + 65_536, 262_145))]
        client.send("Produce", 3, topics=[{"name": TOPIC, "partitions": rejected}])
        client.frame()
    assert (gap(1), gap(0)) == (45, 0)

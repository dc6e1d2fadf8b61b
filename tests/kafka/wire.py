"""A minimal Kafka client for tests that need exact control over frames, versions and record batches."""

import gzip
import re
import socket
import struct
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from io import BytesIO
from typing import Any

from nodes import HOST

Message = dict[str, Any]
NEVER = 1 << 15
NUMBERS = {"i8": ">b", "i16": ">h", "i32": ">i", "i64": ">q"}


@dataclass(frozen=True)
class Field:
    name: str
    kind: "str | list[Field]"
    is_array: bool
    versions: range
    default: Any


def parse(tokens: Iterator[str]) -> list[Field]:
    """Reads `name:type@first-last=default`. The type `[i32]` is an array, and `{ fields }` an array of structures."""
    fields = []
    for token in tokens:
        if token == "}":
            break
        match = re.fullmatch(r"(\w+):([^@=]+)(?:@(\d+)(?:-(\d+))?)?(?:=(\S+))?", token)
        assert match, token
        name, kind, first, last, given = match.groups()
        is_array = kind[0] in "[{"
        default: Any = () if is_array else {"str": "", "bytes": b"", "uuid": bytes(16)}.get(kind, 0)
        if given:
            default = None if given == "null" else int(given) if kind in NUMBERS else given
        versions = range(int(first or 0), int(last or NEVER) + 1)
        fields.append(Field(name, parse(tokens) if kind == "{" else kind.strip("[]"), is_array, versions, default))
    return fields


class Api:
    def __init__(self, key: int, first: int, last: int, flexible: int, request: str, response: str) -> None:
        self.key, self.versions, self.flexible = key, range(first, last + 1), flexible
        self.request, self.response = parse(iter(request.split())), parse(iter(response.split()))


PRODUCER = "transactional_id:str producer:i64 epoch:i16"
MEMBER = "group:str generation:i32=-1 member:str"
ERRORS = "topics:{ name:str partitions:{ index:i32 error:i16 } }"
APIS = {
    "Produce": Api(
        0, 3, 12, 9,
        "transactional_id:str=null acks:i16=-1 timeout:i32=30000 topics:{ name:str partitions:{ index:i32 records:bytes } }",
        """topics:{ name:str partitions:{ index:i32 error:i16 offset:i64 time:i64 start:i64@5
        record_errors:{@8 index:i32 message:str } message:str@8 } } throttle:i32""",
    ),
    "Fetch": Api(
        1, 4, 18, 12,
        """replica:i32@0-14=-1 wait:i32 min_bytes:i32=1 max_bytes:i32=2147483647 isolation:i8 session:i32@7 session_epoch:i32@7=-1
        topics:{ name:str@0-12 id:uuid@13
        partitions:{ index:i32 leader_epoch:i32@9=-1 offset:i64 last_epoch:i32@12=-1 start:i64@5=-1 max_bytes:i32=2147483647 } }
        forgotten:{@7 name:str partitions:[i32] } rack:str@11""",
        """throttle:i32 error:i16@7 session:i32@7 topics:{ name:str@0-12 id:uuid@13 partitions:{ index:i32 error:i16 end:i64 stable:i64
        start:i64@5 aborted:{ producer:i64 offset:i64 } replica:i32@11 records:bytes } }""",
    ),
    "ListOffsets": Api(
        2, 0, 10, 6,
        """replica:i32=-1 isolation:i8@2 topics:{ name:str partitions:{ index:i32 leader_epoch:i32@4=-1 time:i64=-1 count:i32@0-0=1 } }
        timeout:i32@10""",
        "throttle:i32@2 topics:{ name:str partitions:{ index:i32 error:i16 offsets:[i64]@0-0 time:i64@1 offset:i64@1 leader_epoch:i32@4 } }",
    ),
    "Metadata": Api(
        3, 0, 13, 9,
        "topics:{ id:uuid@10 name:str } create:i8@4 cluster_operations:i8@8-10 topic_operations:i8@8",
        """throttle:i32@3 brokers:{ id:i32 host:str port:i32 rack:str@1 } cluster:str@2 controller:i32@1
        topics:{ error:i16 name:str id:uuid@10 internal:i8@1 partitions:{ error:i16 index:i32 leader:i32 leader_epoch:i32@7
        replicas:[i32] in_sync:[i32] offline:[i32]@5 } operations:i32@8 } operations:i32@8-10 error:i16@13""",
    ),
    "OffsetCommit": Api(
        8, 0, 9, 8,
        """group:str generation:i32@1=-1 member:str@1 instance:str@7=null retention:i64@2-4=-1
        topics:{ name:str partitions:{ index:i32 offset:i64 leader_epoch:i32@6=-1 time:i64@1-1=-1 metadata:str } }""",
        "throttle:i32@3 " + ERRORS,
    ),
    "OffsetFetch": Api(
        9, 0, 9, 6,
        """group:str@0-7 topics:{@0-7 name:str partitions:[i32] }
        groups:{@8 group:str member:str@9=null epoch:i32@9=-1 topics:{ name:str partitions:[i32] } } require_stable:i8@7""",
        """throttle:i32@3 topics:{@0-7 name:str partitions:{ index:i32 offset:i64 leader_epoch:i32@5 metadata:str error:i16 } }
        error:i16@2-7 groups:{@8 group:str topics:{ name:str partitions:{ index:i32 offset:i64 leader_epoch:i32 metadata:str
        error:i16 } } error:i16 }""",
    ),
    "FindCoordinator": Api(
        10, 0, 6, 3,
        "key:str@0-3 kind:i8@1 keys:[str]@4",
        """throttle:i32@1 error:i16@0-3 message:str@1-3 id:i32@0-3 host:str@0-3 port:i32@0-3
        coordinators:{@4 key:str id:i32 host:str port:i32 error:i16 message:str }""",
    ),
    "JoinGroup": Api(
        11, 0, 9, 6,
        """group:str session:i32=30000 rebalance:i32@1=30000 member:str instance:str@5=null kind:str=consumer
        protocols:{ name:str=range metadata:bytes } reason:str@8=null""",
        """throttle:i32@2 error:i16 generation:i32 kind:str@7 protocol:str leader:str skip_assignment:i8@9 member:str
        members:{ member:str instance:str@5 metadata:bytes }""",
    ),
    "Heartbeat": Api(12, 0, 4, 4, MEMBER + " instance:str@3=null", "throttle:i32@1 error:i16"),
    "LeaveGroup": Api(
        13, 0, 5, 4,
        "group:str member:str@0-2 members:{@3 member:str instance:str=null reason:str@5=null }",
        "throttle:i32@1 error:i16 members:{@3 member:str instance:str error:i16 }",
    ),
    "SyncGroup": Api(
        14, 0, 5, 4,
        MEMBER + " instance:str@3=null kind:str@5=null protocol:str@5=null assignments:{ member:str assignment:bytes }",
        "throttle:i32@1 error:i16 kind:str@5 protocol:str@5 assignment:bytes",
    ),
    "DescribeGroups": Api(
        15, 0, 6, 5,
        "groups:[str] operations:i8@3",
        """throttle:i32@1 groups:{ error:i16 message:str@6 group:str state:str kind:str protocol:str
        members:{ member:str instance:str@4 client:str host:str metadata:bytes assignment:bytes } operations:i32@3 }""",
    ),
    "ListGroups": Api(
        16, 0, 5, 3, "states:[str]@4 types:[str]@5", "throttle:i32@1 error:i16 groups:{ group:str kind:str state:str@4 type:str@5 }"
    ),
    "SaslHandshake": Api(17, 0, 1, NEVER, "mechanism:str=PLAIN", "error:i16 mechanisms:[str]"),
    "ApiVersions": Api(18, 0, 4, 3, "software:str@3=wire release:str@3=1", "error:i16 apis:{ key:i16 first:i16 last:i16 } throttle:i32@1"),
    "CreateTopics": Api(
        19, 0, 7, 5,
        """topics:{ name:str partitions:i32=-1 replicas:i16=-1 assignments:{ index:i32 brokers:[i32] }
        configs:{ name:str value:str } } timeout:i32=30000 validate:i8@1""",
        """throttle:i32@2 topics:{ name:str id:uuid@7 error:i16 message:str@1 partitions:i32@5 replicas:i16@5
        configs:{@5 name:str value:str read_only:i8 source:i8 sensitive:i8 } }""",
    ),
    "DeleteTopics": Api(
        20, 0, 6, 4,
        "topics:[str]@0-5 states:{@6 name:str=null id:uuid } timeout:i32=30000",
        "throttle:i32@1 topics:{ name:str id:uuid@6 error:i16 message:str@5 }",
    ),
    "InitProducerId": Api(
        22, 0, 4, 2,
        "transactional_id:str=null timeout:i32=60000 producer:i64@3=-1 epoch:i16@3=-1",
        "throttle:i32 error:i16 producer:i64 epoch:i16",
    ),
    "AddPartitionsToTxn": Api(24, 0, 3, 3, PRODUCER + " topics:{ name:str partitions:[i32] }", "throttle:i32 " + ERRORS),
    "AddOffsetsToTxn": Api(25, 0, 3, 3, PRODUCER + " group:str", "throttle:i32 error:i16"),
    "EndTxn": Api(26, 0, 5, 3, PRODUCER + " commit:i8=1", "throttle:i32 error:i16 producer:i64@5 epoch:i16@5"),
    "TxnOffsetCommit": Api(
        28, 0, 5, 3,
        """transactional_id:str group:str producer:i64 epoch:i16 generation:i32@3=-1 member:str@3 instance:str@3=null
        topics:{ name:str partitions:{ index:i32 offset:i64 leader_epoch:i32@2=-1 metadata:str } }""",
        "throttle:i32 " + ERRORS,
    ),
    "DescribeConfigs": Api(
        32, 0, 4, 4,
        "resources:{ kind:i8=2 name:str keys:[str]=null } synonyms:i8@1 documentation:i8@3",
        """throttle:i32 resources:{ error:i16 message:str kind:i8 name:str configs:{ name:str value:str read_only:i8 source:i8
        sensitive:i8 synonyms:{@1 name:str value:str source:i8 } kind:i8@3 documentation:str@3 } }""",
    ),
    "SaslAuthenticate": Api(36, 0, 2, 2, "data:bytes", "error:i16 message:str data:bytes lifetime:i64@1"),
    "CreatePartitions": Api(
        37, 0, 3, 2,
        "topics:{ name:str count:i32 assignments:{=null brokers:[i32] } } timeout:i32=30000 validate:i8",
        "throttle:i32 topics:{ name:str error:i16 message:str }",
    ),
    "DeleteGroups": Api(42, 0, 2, 2, "groups:[str]", "throttle:i32 groups:{ group:str error:i16 }"),
    "IncrementalAlterConfigs": Api(
        44, 0, 1, 1,
        "resources:{ kind:i8=2 name:str configs:{ name:str operation:i8 value:str } } validate:i8",
        "throttle:i32 resources:{ error:i16 message:str kind:i8 name:str }",
    ),
    "AlterConfigs": Api(
        33, 0, 2, 2,
        "resources:{ kind:i8=2 name:str configs:{ name:str value:str } } validate:i8",
        "throttle:i32 resources:{ error:i16 message:str kind:i8 name:str }",
    ),
    "OffsetForLeaderEpoch": Api(
        23, 2, 4, 4,
        "replica:i32@3=-1 topics:{ name:str partitions:{ index:i32 current:i32=-1 epoch:i32 } }",
        "throttle:i32 topics:{ name:str partitions:{ error:i16 index:i32 epoch:i32 end:i64 } }",
    ),
    "DescribeAcls": Api(
        29, 0, 3, 2,
        "kind:i8=1 name:str=null pattern:i8@1=1 principal:str=null host:str=null operation:i8=1 permission:i8=1",
        "throttle:i32 error:i16 message:str resources:{ kind:i8 }",
    ),
    "DescribeLogDirs": Api(
        35, 0, 4, 2,
        "topics:{=null name:str partitions:[i32] }",
        """throttle:i32 error:i16@3 dirs:{ error:i16 path:str topics:{ name:str partitions:{ index:i32 size:i64 lag:i64 future:i8 } }
        total:i64@4 usable:i64@4 }""",
    ),
    "ListPartitionReassignments": Api(
        46, 0, 0, 0, "timeout:i32 topics:{=null name:str partitions:[i32] }", "throttle:i32 error:i16 message:str topics:{ name:str }"
    ),
    "DescribeCluster": Api(
        60, 0, 2, 0,
        "operations:i8 endpoint:i8@1=1 fenced:i8@2",
        """throttle:i32 error:i16 message:str endpoint:i8@1 cluster:str controller:i32
        brokers:{ id:i32 host:str port:i32 rack:str fenced:i8@2 } operations:i32""",
    ),
    "OffsetDelete": Api(47, 0, 0, NEVER, "group:str topics:{ name:str partitions:{ index:i32 } }", "error:i16 throttle:i32 " + ERRORS),
    "DeleteRecords": Api(
        21, 0, 2, 2,
        "topics:{ name:str partitions:{ index:i32 offset:i64 } } timeout:i32",
        "throttle:i32 topics:{ name:str partitions:{ index:i32 start:i64 error:i16 } }",
    ),
    "DescribeProducers": Api(
        61, 0, 0, 0,
        "topics:{ name:str partitions:[i32] }",
        """throttle:i32 topics:{ name:str partitions:{ index:i32 error:i16 message:str
        producers:{ producer:i64 epoch:i32 sequence:i32 time:i64 coordinator_epoch:i32 open_from:i64 } } }""",
    ),
    "DescribeTransactions": Api(
        65, 0, 0, 0,
        "ids:[str]",
        """throttle:i32 transactions:{ error:i16 id:str state:str timeout:i32 started:i64 producer:i64 epoch:i16
        topics:{ name:str partitions:[i32] } }""",
    ),
    "ListTransactions": Api(
        66, 0, 1, 0,
        "states:[str] producers:[i64] duration:i64@1=-1",
        "throttle:i32 error:i16 unknown_states:[str] transactions:{ id:str producer:i64 state:str }",
    ),
}  # fmt: skip


def unsigned(value: int) -> bytes:
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    return bytes([*out, value])


def signed(value: int) -> bytes:
    return unsigned(value << 1 ^ value >> 63)


class Reader(BytesIO):
    def take(self, size: int) -> bytes:
        data = self.read(size)
        assert len(data) == size, "the response ends in the middle of a field"
        return data

    def number(self, kind: str) -> int:
        return int.from_bytes(self.take(struct.calcsize(NUMBERS[kind])), "big", signed=True)

    def unsigned(self) -> int:
        byte = self.take(1)[0]
        return byte if byte < 0x80 else byte & 0x7F | self.unsigned() << 7

    def signed(self) -> int:
        value = self.unsigned()
        return value >> 1 ^ -(value & 1)

    def nullable(self) -> bytes | None:
        size = self.signed()
        return None if size == -1 else self.take(size)


@dataclass(frozen=True)
class Codec:
    """The encoding of one version of one request type."""

    version: int
    is_flexible: bool

    def length(self, value: Any, kind: str) -> bytes:
        size = -1 if value is None else len(value)
        return unsigned(size + 1) if self.is_flexible else struct.pack(NUMBERS[kind], size)

    def encode(self, kind: str | list[Field], value: Any, is_array: bool = False) -> bytes:
        if is_array:
            return self.length(value, "i32") + b"".join(self.encode(kind, item) for item in value or ())
        if isinstance(kind, list):
            assert value.keys() <= {field.name for field in kind}, f"unknown field in {value.keys()}"
            present = (field for field in kind if self.version in field.versions)
            parts = (self.encode(field.kind, value.get(field.name, field.default), field.is_array) for field in present)
            return b"".join(parts) + b"\0" * self.is_flexible
        if kind == "uuid":
            return bytes(value)
        if kind in NUMBERS:
            return struct.pack(NUMBERS[kind], value)
        data: bytes | None = value.encode() if isinstance(value, str) else value
        return self.length(data, "i16" if kind == "str" else "i32") + (data or b"")

    def skip_tags(self, source: Reader) -> None:
        for _ in range(source.unsigned() if self.is_flexible else 0):
            source.unsigned()
            source.take(source.unsigned())

    def decode(self, kind: str | list[Field], source: Reader, is_array: bool = False) -> Any:
        if not is_array:
            if isinstance(kind, list):
                message = {it.name: self.decode(it.kind, source, it.is_array) for it in kind if self.version in it.versions}
                self.skip_tags(source)
                return message
            if kind in NUMBERS:
                return source.number(kind)
            if kind == "uuid":
                return source.take(16)
        is_text = kind == "str" and not is_array
        size = source.unsigned() - 1 if self.is_flexible else source.number("i16" if is_text else "i32")
        if size == -1:
            return None
        if is_array:
            return [self.decode(kind, source) for _ in range(size)]
        return source.take(size).decode() if is_text else source.take(size)


def framed(data: bytes) -> bytes:
    return struct.pack(">I", len(data)) + data


def header(key: int, version: int, correlation: int = 0) -> bytes:
    """A request header without tagged fields."""
    return struct.pack(">hhih", key, version, correlation, 4) + b"wire"


# The default is the highest version, except for these. They have the simpler form, and older releases serve them too.
USUAL_VERSIONS = {"OffsetCommit": 7, "OffsetFetch": 7, "FindCoordinator": 3, "JoinGroup": 5, "ListGroups": 4}
USUAL_VERSIONS |= {"Produce": 9, "Fetch": 11, "ListOffsets": 5, "Metadata": 9, "CreateTopics": 6, "DeleteTopics": 5}
USUAL_VERSIONS |= {"ApiVersions": 3, "SaslAuthenticate": 1, "EndTxn": 3, "TxnOffsetCommit": 3}
USUAL_VERSIONS |= dict.fromkeys(["Heartbeat", "LeaveGroup", "SyncGroup", "DescribeGroups"], 3)


def codec(name: str, version: int | None) -> Codec:
    version = USUAL_VERSIONS.get(name, APIS[name].versions[-1]) if version is None else version
    return Codec(version, version >= APIS[name].flexible)


def request(name: str, version: int | None = None, correlation: int = 0, **fields: Any) -> bytes:
    """A whole frame."""
    api, form = APIS[name], codec(name, version)
    return framed(header(api.key, form.version, correlation) + b"\0" * form.is_flexible + form.encode(api.request, fields))


def crc_entry(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ 0x82F63B78 * (value & 1)
    return value


CRC_TABLE = [crc_entry(byte) for byte in range(256)]


def crc32c(data: bytes) -> int:
    value, table = 0xFFFFFFFF, CRC_TABLE
    for byte in data:
        value = table[(value ^ byte) & 0xFF] ^ value >> 8
    return value ^ 0xFFFFFFFF


@dataclass(frozen=True)
class Record:
    value: bytes | None
    key: bytes | None = None
    headers: tuple[tuple[bytes | None, bytes | None], ...] = ()
    timestamp: int = 1_790_000_000_000

    def encode(self, position: int, base_timestamp: int) -> bytes:
        def sized(*items: bytes | None) -> bytes:
            return b"".join(signed(-1) if item is None else signed(len(item)) + item for item in items)

        start = b"\0" + signed(self.timestamp - base_timestamp) + signed(position) + sized(self.key, self.value)
        return sized(start + signed(len(self.headers)) + b"".join(sized(*pair) for pair in self.headers))


GZIP, TRANSACTIONAL, CONTROL = 1, 16, 32


def raw_batch(
    data: bytes, count: int, attributes: int = 0, sequence: tuple[int, int, int] = (-1, -1, -1), timestamp: int = 0
) -> bytes:
    """A valid header and checksum for any data. The sequence is the producer ID, its epoch and the first number."""
    checked = struct.pack(">hiqqqhii", attributes, count - 1, timestamp, timestamp, *sequence, count) + data
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def batch(*items: Record | bytes, attributes: int = 0, sequence: tuple[int, int, int] = (-1, -1, -1)) -> bytes:
    records = [item if isinstance(item, Record) else Record(item) for item in items]
    base = records[0].timestamp
    data = b"".join(record.encode(position, base) for position, record in enumerate(records))
    return raw_batch(gzip.compress(data) if attributes & 7 == GZIP else data, len(records), attributes, sequence, base)


def records(data: bytes, check: bool = True) -> dict[int, Record]:
    """The records of uncompressed batches, by offset. Checking the CRC takes about a second for 10 MB."""
    source, found = Reader(data), {}
    while source.tell() < len(data):
        base, body = source.number("i64"), Reader(source.take(source.number("i32")))
        _, magic, crc, attributes, last, timestamp, *_, count = struct.unpack(">ibIhiqqqhii", body.take(49))
        assert magic == 2 and last >= count - 1
        assert not check or crc == crc32c(body.getvalue()[9:])
        if attributes & CONTROL:
            continue
        for _ in range(count):
            record = Reader(body.take(body.signed())[1:])
            time, offset, key, value = timestamp + record.signed(), base + record.signed(), record.nullable(), record.nullable()
            headers = tuple((record.nullable(), record.nullable()) for _ in range(record.signed()))
            assert not record.read()
            found[offset] = Record(value, key, headers, time)
        assert not body.read()
    return found


def one(topic: str, **partition: Any) -> list[Message]:
    """The `topics` field for one partition."""
    return [{"name": topic, "partitions": [partition]}]


def partitions(response: Message) -> list[Message]:
    return [partition for topic in response["topics"] for partition in topic["partitions"]]


def errors(value: Any) -> list[int]:
    """Every error code in a response, at any depth."""
    if isinstance(value, list):
        return [code for item in value for code in errors(item)]
    if isinstance(value, dict):
        return [code for name, item in value.items() for code in ([item] if name == "error" else errors(item))]
    return []


Sent = tuple[str, int | None, int]


class Client:
    """One connection. Each response must have the correlation ID of its request, and no bytes after its last field."""

    def __init__(self, port: int, timeout: float = 60) -> None:
        self.socket = socket.create_connection((HOST, port), timeout)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.peer = f"{HOST}:{self.socket.getsockname()[1]}"
        self.correlation = 1000

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def send(self, name: str, version: int | None = None, **fields: Any) -> Sent:
        self.correlation += 1
        self.socket.sendall(request(name, version, self.correlation, **fields))
        return name, version, self.correlation

    def read(self, size: int) -> bytes:
        data = bytearray()
        while len(data) < size:
            part = self.socket.recv(min(size - len(data), 1 << 20))
            if not part:
                raise ConnectionAbortedError("the broker closed the connection")
            data += part
        return bytes(data)

    def frame(self) -> bytes:
        return self.read(int.from_bytes(self.read(4), "big"))

    def receive(self, sent: Sent) -> Message:
        name, version, correlation = sent
        source, form = Reader(self.frame()), codec(name, version)
        assert source.number("i32") == correlation
        if name != "ApiVersions":
            form.skip_tags(source)
        message: Message = form.decode(APIS[name].response, source)
        assert not source.read(), f"{name} {version} has bytes after its last field"
        return message

    def call(self, name: str, version: int | None = None, **fields: Any) -> Message:
        return self.receive(self.send(name, version, **fields))

    def is_closed(self) -> bool:
        """Waits for the end of the connection. False if a byte arrives instead."""
        try:
            return self.socket.recv(1) == b""
        except ConnectionResetError:
            return True

    def create(self, topic: str, width: int = -1, configs: Mapping[str, str] | None = None) -> str:
        listed = [{"name": name, "value": value} for name, value in (configs or {}).items()]
        assert errors(self.call("CreateTopics", topics=[{"name": topic, "partitions": width, "configs": listed}])) == [0]
        return topic

    def produce(self, topic: str, data: bytes, index: int = 0, **fields: Any) -> tuple[int, int]:
        """The error code and the base offset."""
        [result] = partitions(self.call("Produce", topics=one(topic, index=index, records=data), **fields))
        return result["error"], result["offset"]

    def values(self, topic: str, index: int = 0, **fields: Any) -> list[bytes | None]:
        """All values of a partition that fits one response."""
        [result] = partitions(self.call("Fetch", topics=one(topic, index=index), **fields))
        found = records(result["records"])
        assert result["error"] == 0 and all(offset < result["stable"] for offset in found)
        return [record.value for record in found.values()]

    def offset(self, topic: str, time: int = -1, index: int = 0) -> int:
        """The end of a partition, or its start for the time -2."""
        [result] = partitions(self.call("ListOffsets", topics=one(topic, index=index, time=time)))
        assert result["error"] == 0
        return int(result["offset"])

    def committed(self, group: str, topic: str, indexes: Sequence[int] = (0,), **fields: Any) -> list[tuple[int, int]]:
        """The error code and the offset of each partition."""
        response = self.call("OffsetFetch", group=group, topics=[{"name": topic, "partitions": indexes}], **fields)
        return [(result["error"], result["offset"]) for result in partitions(response)]

    def join(self, group: str) -> Message:
        """Becomes the only member of a group. Returns the fields that identify it."""
        joined = self.call("JoinGroup", 3, group=group, protocols=[{}])
        member = {"group": group, "generation": joined["generation"], "member": joined["member"]}
        assert (joined["error"], self.call("SyncGroup", **member)["error"]) == (0, 0)
        return member


class Transactional:
    """A transactional producer. Its methods return error codes, and `offset` is the base offset of its last batch."""

    def __init__(self, client: Client, name: str, timeout: int = 60_000) -> None:
        issued = client.call("InitProducerId", transactional_id=name, timeout=timeout)
        assert issued["error"] == 0
        self.client, self.name, self.producer, self.epoch = client, name, issued["producer"], issued["epoch"]
        self.offset = -1

    def call(self, name: str, version: int | None = None, **fields: Any) -> int:
        """The code, which must be the same for all partitions."""
        response = self.client.call(name, version, transactional_id=self.name, producer=self.producer, epoch=self.epoch, **fields)
        [code] = set(errors(response))
        return code

    def add(self, topic: str, indexes: Sequence[int] = (0,), version: int | None = None) -> int:
        return self.call("AddPartitionsToTxn", version, topics=[{"name": topic, "partitions": indexes}])

    def produce(self, topic: str, first: int, *values: bytes, index: int = 0, attributes: int = 0) -> int:
        data = batch(*values, attributes=TRANSACTIONAL | attributes, sequence=(self.producer, self.epoch, first))
        code, offset = self.client.produce(topic, data, index, transactional_id=self.name)
        self.offset = offset
        return code

    def commit_offset(self, group: str, topic: str, offset: int, **member: Any) -> int:
        added = self.call("AddOffsetsToTxn", group=group)
        return added or self.call("TxnOffsetCommit", group=group, topics=one(topic, offset=offset), **member)

    def end(self, commit: bool = True, version: int | None = None) -> int:
        return self.call("EndTxn", version, commit=commit)

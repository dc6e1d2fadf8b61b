"""confluent-kafka clients with short timers, and the steps that the client tests share."""

import subprocess
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Any

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic
from nodes import Node, T, binary, until

TIMEOUT = 60
PARTITIONS = 4
TIMERS = {"reconnect.backoff.ms": 20, "reconnect.backoff.max.ms": 200, "retry.backoff.ms": 20, "retry.backoff.max.ms": 200}
JWT = {"JWT_ENABLED": "true", "JWT_SECRET": "a secret that signs tokens in tests only"}


def unique(prefix: str) -> str:
    return f"{prefix}-{uuid.uuid4().hex[:8]}"


def config(bootstrap: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """Options are librdkafka properties, with underscores in place of the dots."""
    properties = {name if name.endswith("_cb") else name.replace("_", "."): value for name, value in options.items()}
    return {"bootstrap.servers": bootstrap, **TIMERS, **properties}


def producer(bootstrap: str, **options: Any) -> Producer:
    return Producer(config(bootstrap, options))


def transactional(bootstrap: str, name: str, **options: Any) -> Producer:
    client = producer(bootstrap, transactional_id=name, **options)
    client.init_transactions(TIMEOUT)
    return client


def admin(bootstrap: str, **options: Any) -> AdminClient:
    return AdminClient(config(bootstrap, options))


@contextmanager
def consumer(bootstrap: str, group: str = "unused", **options: Any) -> Iterator[Consumer]:
    defaults = {
        "group_id": group,
        "auto_offset_reset": "earliest",
        "enable_auto_commit": False,
        "fetch_wait_max_ms": 20,
        "fetch_error_backoff_ms": 50,
        "heartbeat_interval_ms": 200,
        "session_timeout_ms": 6000,
    }
    client = Consumer(config(bootstrap, defaults | options))
    try:
        yield client
    finally:
        client.close()


def only(futures: Mapping[Any, Future[Any]]) -> Any:
    """The result of an admin request with one item."""
    (future,) = futures.values()
    return future.result(TIMEOUT)


def send(client: Producer, topic: str, values: Iterable[bytes | None], **fields: Any) -> list[int | None]:
    """Produces the values, by default to partition 0, and returns their offsets. Raises the first delivery error."""
    reports: list[tuple[Any, Message]] = []
    for value in values:
        client.produce(topic, value, on_delivery=lambda *report: reports.append(report), **{"partition": 0, **fields})
    assert client.flush(TIMEOUT) == 0
    for error, _ in reports:
        if error:
            raise KafkaException(error)
    return [message.offset() for _, message in reports]


def poll(client: Consumer) -> Message | None:
    message = client.poll(0.05)
    if message is not None and message.error():
        raise KafkaException(message.error())
    return message


def take(client: Consumer, count: int) -> list[Message]:
    messages: list[Message] = []

    def fill() -> bool:
        while len(messages) < count and (message := poll(client)) is not None:
            messages.append(message)
        return len(messages) == count

    until(fill)
    return messages


def read_all(bootstrap: str, topic: str, **options: Any) -> list[Message]:
    """Every record that the topic has now."""
    with consumer(bootstrap, enable_partition_eof=True, **options) as client:
        metadata = client.list_topics(topic, TIMEOUT).topics[topic]
        if metadata.error:
            raise KafkaException(metadata.error)
        partitions = [TopicPartition(topic, number, OFFSET_BEGINNING) for number in metadata.partitions]
        ends = {it.partition: client.get_watermark_offsets(it, TIMEOUT) for it in partitions}
        unread = {number for number, (low, high) in ends.items() if low < high}
        client.assign(partitions)
        messages: list[Message] = []

        def fill() -> bool:
            """Offsets have gaps, so the number of records is not known."""
            while unread and (message := client.poll(0.05)) is not None:
                error = message.error()
                if error is None:
                    messages.append(message)
                elif error.code() == KafkaError._PARTITION_EOF:
                    unread.discard(message.partition() or 0)
                else:
                    raise KafkaException(error)
            return not unread

        until(fill)
        return messages


def values(messages: Iterable[Message]) -> list[Any]:
    return [message.value() for message in messages]


def token(node: Node, *arguments: str) -> str:
    command = [binary(), "token", "create", "--subject", "test", *arguments]
    return subprocess.run(command, env=node.settings, check=True, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT).stdout.strip()


def login(password: str) -> dict[str, str]:
    return {"security_protocol": "SASL_PLAINTEXT", "sasl_mechanism": "PLAIN", "sasl_username": "test", "sasl_password": password}


def retry(request: Callable[[], T]) -> T:
    """Repeats a request after a retriable error. librdkafka does not mark NOT_COORDINATOR from OffsetFetch as one."""
    deadline = time.monotonic() + 2 * TIMEOUT
    while True:
        try:
            return request()
        except KafkaException as exception:
            error = exception.args[0]
            if not (error.retriable() or error.code() == KafkaError.NOT_COORDINATOR) or time.monotonic() > deadline:
                raise


def error_code(request: Callable[[], object]) -> int:
    """The Kafka error code that the request raises, or 0."""
    try:
        request()
    except KafkaException as exception:
        return int(exception.args[0].code())
    return 0


def create_topic(bootstrap: str, partitions: int = PARTITIONS, **options: Any) -> str:
    name, client = unique("topic"), admin(bootstrap, **options)
    only(client.create_topics([NewTopic(name, partitions)]))
    return name


def committed(client: Consumer, topic: str) -> int:
    """The group's offset in partition 0."""
    (position,) = retry(lambda: client.committed([TopicPartition(topic, 0)], TIMEOUT))
    if position.error:
        raise KafkaException(position.error)
    return int(position.offset)

"""Apache Kafka in place of a node. It finishes some requests after their responses, so its connections wait for that."""

from itertools import count
from pathlib import Path
from typing import Any, Self

from jvm import LIMIT, ApacheKafka
from nodes import Node, until
from wire import Client, Message, errors

SETTINGS = {
    # Like the nodes of these tests.
    "num.partitions": 4,
    "log.retention.ms": -1,
    "message.max.bytes": 8 << 20,
    # Compaction, a restart and a thousand partitions take seconds.
    "log.cleaner.backoff.ms": 100,
    "broker.heartbeat.interval.ms": 500,
    "broker.session.timeout.ms": 4000,
    "log.index.size.max.bytes": 4096,
}
BARRIER, NUMBERS = "barrier", count(1)
CHANGES = {"CreateTopics", "DeleteTopics", "CreatePartitions", "AlterConfigs", "IncrementalAlterConfigs"}


class Apache(ApacheKafka):
    def __init__(self, home: Path) -> None:
        super().__init__(home, SETTINGS)

    def start(self) -> Self:
        """Returns when both coordinators have loaded their topics, which the first FindCoordinator creates."""
        super().start()
        with Client(self.port) as client:

            def is_ready() -> bool:
                responses = [client.call("FindCoordinator", key=BARRIER, kind=kind) for kind in (0, 1)]
                responses.append(client.call("Metadata", topics=[{"name": BARRIER}], create=True))
                responses.append(client.call("OffsetFetch", group=BARRIER, topics=None))
                responses.append(client.call("InitProducerId", transactional_id=f"{BARRIER}-{next(NUMBERS)}"))
                return not any(errors(responses))

            until(is_ready, LIMIT)
        settle(self)
        return self


def settle(broker: Node | Apache) -> None:
    """Waits until the broker has applied all changes to topics. Kafka shows a change before it applies it, but applies them in order."""
    if isinstance(broker, Apache):
        with Client(broker.port) as client:

            def change(value: str) -> None:
                name, resource = "flush.ms", {"name": BARRIER}
                client.call("IncrementalAlterConfigs", resources=[resource | {"configs": [{"name": name, "value": value}]}])
                asked = [resource | {"keys": [name]}]
                until(lambda: client.call("DescribeConfigs", resources=asked)["resources"][0]["configs"][0]["value"] == value)

            for _ in range(2):
                change(str(next(NUMBERS)))


class ApacheClient(Client):
    def __init__(self, broker: Apache) -> None:
        super().__init__(broker.port)
        self.broker = broker

    def call(self, name: str, version: int | None = None, **fields: Any) -> Message:
        response = super().call(name, version, **fields)
        if name in CHANGES:
            settle(self.broker)
        elif name == "EndTxn":
            ids = [fields["transactional_id"]]
            until(lambda: not self.call("DescribeTransactions", ids=ids)["transactions"][0]["state"].startswith("Prepare"))
        return response


def connect(broker: Node | Apache) -> Client:
    return ApacheClient(broker) if isinstance(broker, Apache) else Client(broker.port)


def restart(broker: Node | Apache) -> Client:
    broker.kill()
    return connect(broker.start())

"""`cargo xtask bench java`: one Java producer against this broker and against Apache Kafka, which syncs every batch."""

import json
import resource
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from jvm import ApacheKafka, java
from nodes import Node

# Partitions, and the goal for the ratio of the rates.
CASES = [(16, 1.0), (10_000, 3.0)]
RUNS = 7
SECONDS = 1.0
# The heap of Kafka's start script, and the optimizing compiler.
FULL = ["-Xms1g", "-Xmx1g"]


def measure(home: Path, partitions: int) -> list[list[float]]:
    """The rates of this broker's runs, and those of Kafka's."""
    with Node(home / "queen") as node, ApacheKafka(home, {"log.flush.interval.messages": 1}) as kafka:
        brokers = [node.start().bootstrap, kafka.start(FULL).bootstrap]
        command = [*java("Throughput", flags=FULL), str(partitions), str(RUNS), str(SECONDS), *brokers]
        output = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=1800).stdout
    return [json.loads(line) for line in output.splitlines()]


def main() -> None:
    # Kafka keeps a file of each partition open.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    for partitions, goal in CASES:
        with tempfile.TemporaryDirectory(prefix="queen-bench-") as home:
            ours, kafka = measure(Path(home), partitions)
        ratio = round(statistics.median(ours) / statistics.median(kafka), 2)
        line = {"partitions": partitions, "rates": sorted(ours), "kafka_rates": sorted(kafka), "over_kafka": ratio}
        sys.stdout.write(json.dumps({"scenario": "java", **line, "met": ratio >= goal}) + "\n")
        sys.stdout.flush()


if __name__ == "__main__":
    main()

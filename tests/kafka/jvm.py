"""Runs Java programs, and Apache Kafka as a control. Maven resolves the libraries of java/pom.xml."""

import functools
import socket
import subprocess
import tempfile
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Self

from nodes import HOST, Cluster, reserve_ports, until

SOURCES = Path(__file__).parent / "java"
SMALL = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xmx512m"]
BUILD = tempfile.TemporaryDirectory(prefix="queen-java-")
LIMIT = 300


@functools.cache
def libraries(profile: str) -> str:
    """The class path of a Maven profile, or without one that of the client alone."""
    listed = Path(BUILD.name) / f"{profile}.classpath"
    goal = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:build-classpath"
    command = ["mvn", "-B", "-q", "-f", str(SOURCES / "pom.xml"), goal, f"-Dmdep.outputFile={listed}"]
    subprocess.run([*command, *([f"-P{profile}"] if profile else [])], check=True, timeout=900)
    return listed.read_text()


def java(main: str, profile: str = "slow", flags: Sequence[str] = SMALL) -> list[str]:
    """The command that runs a class of the libraries or of java/."""
    path = f"{libraries(profile)}:{BUILD.name}"
    source = SOURCES / f"{main}.java"
    if source.exists() and not (Path(BUILD.name) / f"{main}.class").exists():
        command = ["javac", *(f"-J{it}" for it in SMALL), "-proc:none", "-cp", path, "-d", BUILD.name, str(source)]
        subprocess.run(command, check=True, timeout=LIMIT)
    return ["java", *flags, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn", "-cp", path, main]


def run(command: Sequence[str], disrupt: Callable[[], None] = lambda: None) -> str:
    """Returns the output of a program that must succeed. After the line "disrupt", the program waits for a line of input."""
    output = ""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        watchdog = threading.Timer(LIMIT, process.kill)
        watchdog.start()
        try:
            for line in process.stdout:
                if line == "disrupt\n":
                    disrupt()
                    print(file=process.stdin, flush=True)
                else:
                    output += line
            assert process.wait() == 0, output
        finally:
            watchdog.cancel()
            process.kill()
    return output


@contextmanager
def running(command: Sequence[str], log: Path) -> Iterator[Callable[[], None]]:
    """Runs a program in the background. Yields a function that fails if the program has exited."""
    with log.open("ab") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:

        def check() -> None:
            assert process.poll() is None, log.read_text()[-4000:]

        try:
            yield check
        finally:
            process.kill()


def properties(path: Path, values: Mapping[str, object]) -> str:
    path.write_text("".join(f"{name}={value}\n" for name, value in values.items()))
    return str(path)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


class Brokers:
    """What a test runs against. Apache Kafka is a single node, which is not disrupted."""

    def __init__(self, bootstrap: str, cluster: Cluster | None = None) -> None:
        self.bootstrap, self.cluster = bootstrap, cluster

    def transfer(self) -> None:
        if self.cluster is not None:
            self.cluster.transfer()

    def kill(self) -> None:
        if self.cluster is not None:
            leader = self.cluster.leader()
            leader.kill()
            self.cluster.leader()
            leader.start()


class ApacheKafka:
    """A single KRaft node. Its data survives `kill` and `start`."""

    def __init__(self, home: Path, overrides: Mapping[str, object] | None = None) -> None:
        self.ports, self.process, self.log_path = reserve_ports(), ExitStack(), home / "log"
        self.port: int = self.ports.getsockname()[1]
        self.bootstrap, controller = f"{HOST}:{self.port}", f"{HOST}:{self.port + 1}"
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@{controller}",
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://{controller}",
            "log.dirs": home / "data",
            "log.cleaner.dedupe.buffer.size": 8 << 20,
            "group.initial.rebalance.delay.ms": 0,
            "offsets.topic.num.partitions": 1,
            "offsets.topic.replication.factor": 1,
            "transaction.state.log.num.partitions": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.min.isr": 1,
            **(overrides or {}),
        }
        self.config = properties(home / "server.properties", settings)
        run([*java("kafka.tools.StorageTool"), "format", "--cluster-id", "queen-control-broker-A", "--config", self.config])

    def start(self, flags: Sequence[str] = SMALL) -> Self:
        check = self.process.enter_context(running([*java("kafka.Kafka", flags=flags), self.config], self.log_path))

        def is_ready() -> bool:
            check()
            return is_listening(self.port)

        until(is_ready, LIMIT)
        return self

    def kill(self) -> None:
        self.process.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        self.ports.close()


@contextmanager
def start(kind: str, home: Path) -> Iterator[Brokers]:
    """Three nodes for "queen", or the control for "apache"."""
    if kind == "apache":
        with ApacheKafka(home) as broker:
            yield Brokers(broker.start().bootstrap)
    else:
        with Cluster(home) as cluster:
            cluster.start().wait_for_version()
            yield Brokers(cluster.bootstrap, cluster)

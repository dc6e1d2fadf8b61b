"""Starts brokers with the Kafka listener on loopback. QUEEN_TEST_BINARY names the program."""

import json
import os
import random
import socket
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

HOST = "127.0.0.1"
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def binary() -> str:
    return os.environ["QUEEN_TEST_BINARY"]


def until(condition: Callable[[], T | None], seconds: float = 60) -> T:
    """Polls until the condition returns a true value, and returns that."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"{condition} was not met within {seconds} s")
        time.sleep(0.02)
    return value


def reserve_ports() -> socket.socket:
    """Locks a block of 20 ports as `crates/testing/testkit/src/ports.rs` does. The socket has the first port."""
    for first in random.sample(range(20_000, 32_000, 20), k=600):
        lock = socket.socket(type=socket.SOCK_DGRAM)
        try:
            lock.bind(("127.0.0.1", first))
            for port in range(first, first + 20):
                socket.create_server((HOST, port)).close()
        except OSError:
            lock.close()
        else:
            return lock
    raise OSError("all test ports are in use")


class Node:
    """One broker. Its data and its log survive `kill` and `start`."""

    def __init__(self, home: Path, **settings: str) -> None:
        home.mkdir(parents=True, exist_ok=True)
        self.ports = reserve_ports()
        first: int = self.ports.getsockname()[1]
        self.http_port, self.port, self.raft_port = first, first + 1, first + 4
        self.bootstrap = f"{HOST}:{self.port}"
        self.url = f"http://{HOST}:{self.http_port}"
        self.log_path = home / "log"
        self.process: subprocess.Popen[bytes] | None = None
        self.settings = {
            "PORT": str(self.http_port),
            "QUEEN_BIND_ADDR": HOST,
            "QUEEN_RAFT_DIR": str(home / "data"),
            # xtask passes on the disk marks of the test kit.
            **{name: value for name, value in os.environ.items() if name.startswith("QUEEN_RAFT_DISK_")},
            "QUEEN_KAFKA_EMBEDDED": "true",
            "QUEEN_KAFKA_ADDR": self.bootstrap,
            "QUEEN_KAFKA_ADVERTISED_ADDR": self.bootstrap,
            "QUEEN_KAFKA_DEFAULT_PARTITIONS": "4",
            "QUEEN_KAFKA_GROUP_JOIN_DELAY_MS": "0",
            **settings,
        }

    def launch(self, *wrapper: str) -> None:
        """Starts the process without waiting for it. The wrapper is a command that executes the broker."""
        with self.log_path.open("ab") as log:
            self.process = subprocess.Popen([*wrapper, binary()], env=self.settings, stdout=log, stderr=log)

    def start(self) -> "Node":
        self.launch()
        until(self.health)
        return self

    def health(self) -> Any:
        """The body of /health while the node serves, and otherwise None."""
        if self.process is not None and self.process.poll() is not None:
            raise RuntimeError(f"the broker exited with {self.process.returncode}:\n{self.log()[-2000:]}")
        try:
            status, body = self.http("GET", "/health")
        except OSError:
            return None
        return body if status == 200 else None

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def log(self) -> str:
        return self.log_path.read_text(errors="replace")

    def http(self, method: str, path: str, body: Any = None, token: str = "") -> tuple[int, Any]:
        """Returns the status and the body, which is parsed if it is JSON."""
        headers = {"content-type": "application/json"} | ({"authorization": f"Bearer {token}"} if token else {})
        data = None if body is None else json.dumps(body).encode()
        try:
            response = OPENER.open(urllib.request.Request(self.url + path, data, headers, method=method), timeout=30)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            text = response.read().decode()
            is_json = bool(text) and "json" in response.headers.get("content-type", "")
            return response.status, json.loads(text) if is_json else text

    def __enter__(self) -> "Node":
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()


class Cluster:
    """Three nodes, unless it has another size."""

    def __init__(self, home: Path, size: int = 3, **settings: str) -> None:
        self.nodes = [Node(home / f"node{number + 1}", **settings) for number in range(size)]
        numbered = list(enumerate(self.nodes, 1))
        self.bootstrap = ",".join(node.bootstrap for node in self.nodes)
        for number, node in numbered:
            node.settings |= {
                "QUEEN_RAFT_REPLICATOR": "openraft",
                "QUEEN_RAFT_NODE_ID": str(number),
                "QUEEN_RAFT_TOKEN": "a token for three test nodes",
                "QUEEN_RAFT_PEERS": ",".join(f"{n}={HOST}:{it.raft_port}/{HOST}:{it.http_port}" for n, it in numbered),
                "QUEEN_KAFKA_PEERS": ",".join(f"{n}={it.bootstrap}" for n, it in numbered),
            }

    def start(self) -> "Cluster":
        for node in self.nodes:
            node.launch()
        for node in self.nodes:
            until(node.health)
        return self

    def leader(self) -> Node:
        def leads(node: Node) -> bool:
            health = node.health()
            return bool(health) and health["raft"]["role"] == "leader"

        return until(lambda: next(filter(leads, self.nodes), None))

    def wait_for_version(self) -> None:
        """Waits until the leader has raised the cluster version to that of the nodes."""
        until(lambda: (raft := self.leader().health()["raft"])["clusterVersion"] == raft["kinds"])

    def transfer(self) -> None:
        """Moves the leadership to the next node."""
        number = (self.nodes.index(self.leader()) + 1) % len(self.nodes)

        def has_moved() -> bool:
            self.leader().http("POST", "/api/v1/system/raft/transfer-leader", {"id": number + 1})
            return self.leader() is self.nodes[number]

        until(has_moved)

    def __enter__(self) -> "Cluster":
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.kill()

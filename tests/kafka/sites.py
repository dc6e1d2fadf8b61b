"""A cluster and its standby, and the ways in which the cluster loses writes."""

import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self

from nodes import HOST, Cluster, Node, binary, until

LOSSES = ["promotion", "restore", "mark-restored", "forced recovery"]


def queen(*arguments: str | Path) -> None:
    done = subprocess.run([binary(), *arguments], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stderr


def data(node: Node) -> Path:
    return Path(node.settings["QUEEN_RAFT_DIR"])


class Sites:
    """Two clusters of the same size. `primary` accepts writes."""

    def __init__(self, home: Path, size: int = 1) -> None:
        self.home = home
        self.primary, self.standby = (Cluster(home / name, size, QUEEN_LINK_TOKEN=name, QUEEN_LINK_CLIENT_RETRY_MS="100") for name in "ab")
        self.bootstrap = f"{self.primary.bootstrap},{self.standby.bootstrap}"
        for own, other in ((self.primary, self.standby), (self.standby, self.primary)):
            for node in own.nodes:
                node.settings |= {
                    "QUEEN_LINK_SOURCE": ",".join(f"{HOST}:{it.raft_port}" for it in other.nodes),
                    "QUEEN_LINK_SOURCE_TOKEN": other.nodes[0].settings["QUEEN_LINK_TOKEN"],
                    "QUEEN_LINK_STANDBY": str(own is self.standby).lower(),
                    "QUEEN_LINK_HOLD_DISK_PCT": "100",
                }

    def start(self) -> Self:
        for node in self.standby.nodes:
            node.launch()
        self.primary.start().wait_for_version()
        self.wait_until_copied()
        return self

    def link(self, cluster: Cluster) -> Any:
        return cluster.leader().http("GET", "/api/v1/system/link")[1]

    def wait_until_copied(self) -> None:
        """Waits until the standby has everything that the primary has confirmed."""
        path, value = "/api/v1/kv/test/copied", self.primary.leader().health()["raft"]["applied"]
        until(lambda: self.primary.leader().http("PUT", path, {"value": value, "forever": True})[0] == 200)
        until(lambda: self.standby.leader().http("GET", path)[1].get("value") == value)

    def switch(self) -> None:
        self.wait_until_copied()
        until(lambda: not self.link(self.primary).get("failbackError"))
        queen("standby", "switchover", "--yes", "--url", self.primary.leader().url, "--to", self.standby.leader().url)
        self.primary, self.standby = self.standby, self.primary

    def restart(self) -> None:
        leader = self.primary.leader()
        leader.kill()
        leader.start()

    def keep(self, loss: str) -> Callable[[], None]:
        """Keeps the present state of a cluster of one node. The result goes back to it, by one of LOSSES."""
        [node], [other], kept = self.primary.nodes, self.standby.nodes, self.home / "kept"
        shutil.rmtree(kept, ignore_errors=True)
        if loss == "promotion":
            self.wait_until_copied()
            other.kill()
        elif loss == "restore":
            queen("backup", "--url", node.url, "--to", kept)
        else:
            node.kill()
            shutil.copytree(data(node), kept)
            node.start()

        def lose() -> None:
            node.kill()
            if loss == "promotion":
                queen("standby", "promote", "--yes", "--url", other.start().url)
                self.primary, self.standby = self.standby, self.primary
            else:
                self.restore(node, loss, kept)
            self.seed()

        return lose

    def restore(self, node: Node, loss: str, kept: Path) -> None:
        shutil.rmtree(data(node))
        if loss == "restore":
            queen("restore", "--from", kept, "--to", data(node))
        else:
            kept.rename(data(node))
        if loss == "mark-restored":
            queen("mark-restored", data(node))
        else:
            (data(node) / "raft" / "force_recovered.json").unlink(missing_ok=True)
            node.settings["QUEEN_RAFT_FORCE_RECOVER"] = "1"
        node.start().settings.pop("QUEEN_RAFT_FORCE_RECOVER", None)

    def seed(self) -> None:
        [node] = self.standby.nodes
        node.kill()
        shutil.rmtree(data(node))
        node.settings |= {"QUEEN_LINK_STANDBY": "false", "QUEEN_LINK_SEED": "1"}
        node.start()
        self.wait_until_copied()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.primary.nodes + self.standby.nodes:
            node.kill()

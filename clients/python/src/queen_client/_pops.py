"""The requests and responses of a worker's pops."""

import math
from collections import deque
from dataclasses import dataclass
from typing import Any

from ._encoding import route, with_query
from ._job import Job
from ._message import Hooks
from ._options import MESSAGES_MAX, WorkerSettings

PARTITIONS_MAX = 64
# Lets a pop take an unordered partition that other leases hold (rule W23).
POP_HEADERS = "x-queen-unordered: true\r\n"
_WRITES = ("ack", "transaction", "transaction/batch")


@dataclass(slots=True)
class Popped:
    lease_id: str
    is_filtered: bool
    # Whether its only message may have ended the process of an earlier consumer.
    is_suspect: bool
    partitions: dict[str, deque[Job]]
    # The seconds after which no job of the lease may start (rule W32).
    start_within: float


class Pops:
    def __init__(self, settings: WorkerSettings, hooks: Hooks) -> None:
        self._settings = settings
        self._hooks = hooks
        # A message then starts only after the ack of the one before it (rule W22).
        self._is_stepwise = not (settings.is_batch or settings.pipeline_acks)
        routes = {"pop": ["pop", "queue"], **{kind: [*kind.split("/"), "pop"] for kind in _WRITES}}
        self._paths = {kind: with_query(route(*it, settings.queue), settings.query()) for kind, it in routes.items()}

    def path(self, kind: str, slots: int) -> str:
        """`kind` is "pop", or the request that also pops."""
        return f"{self._paths[kind]}&partitions={slots}&batch={min(slots * self._settings.prefetch, MESSAGES_MAX)}"

    def query(self, slots: int) -> str:
        return self.path("ack", slots).partition("?")[2]

    def parse(self, body: Any) -> Popped | None:
        if body is None:
            return None
        partitions: dict[str, deque[Job]] = {}
        for message in body["messages"]:
            job = Job(self._settings.queue, message)
            job._hooks = self._hooks
            job._group = self._settings.group
            job._partition_id = message["partitionId"]
            if message.get("unordered"):
                job._is_unordered = True
            if self._is_stepwise and job._partition_id in partitions:
                job.attempt = 1
            partitions.setdefault(job._partition_id, deque()).append(job)
        lease_id = body["leaseId"] if partitions else ""
        start_within = body.get("startWithinMs", math.inf) / 1000
        return Popped(lease_id, bool(body.get("filtered")), bool(body.get("suspect")), partitions, start_within)

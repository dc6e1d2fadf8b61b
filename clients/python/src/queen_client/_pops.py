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
# Lets it take several jobs of a line, each of which needs its own ack (rule W34).
SEPARATING_HEADERS = POP_HEADERS + "queen-separate-jobs: true\r\n"
_WRITES = ("ack", "transaction", "transaction/batch")


@dataclass(slots=True)
class Popped:
    lease_id: str
    is_filtered: bool
    # Whether its only message may have ended the process of an earlier consumer.
    is_suspect: bool
    # The jobs of each claim, in the order of the response.
    claims: list[deque[Job]]
    # The seconds after which no job of the lease may start (rule W32).
    start_within: float


class Pops:
    def __init__(self, settings: WorkerSettings, hooks: Hooks, *, separates_jobs: bool = False) -> None:
        self._settings = settings
        self._hooks = hooks
        self.separates_jobs = separates_jobs
        self.headers = SEPARATING_HEADERS if separates_jobs else POP_HEADERS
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
        claims: list[deque[Job]] = []
        latest: dict[str, deque[Job]] = {}
        for message in body["messages"]:
            job = Job(self._settings.queue, message)
            job._hooks = self._hooks
            job._group = self._settings.group
            job._partition_id = message["partitionId"]
            if message.get("unordered"):
                job._is_unordered = True
            if earlier := latest.get(job._partition_id):
                if not (self.separates_jobs and job._is_unordered):
                    if self._is_stepwise:
                        job.attempt = 1
                    earlier.append(job)
                    continue
                earlier[0]._separate_offset, job._separate_offset = earlier[0].offset, job.offset
            latest[job._partition_id] = jobs = deque((job,))
            claims.append(jobs)
        lease_id = body["leaseId"] if claims else ""
        start_within = body.get("startWithinMs", math.inf) / 1000
        return Popped(lease_id, bool(body.get("filtered")), bool(body.get("suspect")), claims, start_within)

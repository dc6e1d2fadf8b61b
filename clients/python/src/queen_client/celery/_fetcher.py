"""`basic_get` for task queues: single messages, whose leases are renewed until they are settled."""

import threading
import time

from .. import _lease
from .._encoding import route
from .._errors import QueenError
from .._job import Job
from .._options import WorkerSettings
from .._pops import POP_HEADERS, Pops
from .._runtime import log
from .._transport import Request
from . import _envelope
from ._broker import Broker, shared
from ._names import GROUP
from ._settings import Settings
from ._source import Received


class _Fetched(Received):
    def __init__(self, broker: Broker, job: Job, lease: str, held: set["_Fetched"]) -> None:
        super().__init__({})
        self.lease = lease
        self._client = broker.client
        self._job = job
        self._held = held

    def ack(self) -> None:
        self.settle(status="completed")

    def reject(self, requeue: bool) -> None:
        if requeue:
            self._held.discard(self)
            self._client.request("POST", route("lease", self.lease, "release"), repeatable=True)
        else:
            self.settle(status="dlq", error="the application rejected the message")

    def settle(self, **outcome: str) -> None:
        self._held.discard(self)
        ack = {"transactionId": self._job.transaction_id, "partitionId": self._job._partition_id}
        ack |= {"leaseId": self.lease, "consumerGroup": GROUP, **outcome}
        [result] = self._client.request("POST", route("ack"), json=ack, repeatable=True)
        if not result["success"]:
            log.warning("%r may be delivered again: %s", self._job, result["error"])


class Fetcher:
    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._held: set[_Fetched] = set()
        self._lock = threading.Lock()
        self._is_renewing = False

    def get(self, broker: Broker, queue: str) -> Received | None:
        core = broker.client._cores.available()
        pops = Pops(WorkerSettings(queue, GROUP, lease=self._settings.lease), core.settings.hooks)
        request = Request("GET", pops.path("pop", 1), None, pops.parse, headers=POP_HEADERS)
        while (popped := core.runtime.run(core.transport.call(request))) and popped.claims:
            [[job]] = popped.claims
            fetched = _Fetched(broker, job, popped.lease_id, self._held)
            try:
                fetched.envelope = _envelope.unpack(job.data)
            except ValueError as error:
                log.warning("%r becomes a dead letter: %s", job, error)
                fetched.settle(status="dlq", error=str(error))
                continue
            fetched.envelope["properties"].pop(_envelope.SECRET, None)
            fetched.envelope["properties"]["delivery_info"]["redelivered"] = job.attempt > 1
            self._hold(fetched)
            return fetched
        return None

    def close(self) -> None:
        try:
            for fetched in self._held.copy():
                fetched.reject(requeue=True)
        except QueenError as error:
            log.warning("cannot release messages, which return when their leases expire: %s", error)
        finally:
            self._held.clear()

    def _hold(self, fetched: _Fetched) -> None:
        with self._lock:
            self._held.add(fetched)
            if not self._is_renewing:
                threading.Thread(target=self._renew, name="queen-fetcher", daemon=True).start()
                self._is_renewing = True

    def _renew(self) -> None:
        core, length = shared(self._settings).client._cores.available(), self._settings.lease
        while True:
            time.sleep(length / 3)
            with self._lock:
                if not self._held:
                    self._is_renewing = False
                    return
            try:
                for fetched in self._held.copy():
                    core.runtime.run(_lease.extend(core.transport, fetched.lease, length, time.monotonic() + length))
            except QueenError as error:
                log.warning("cannot renew the lease of a message from basic_get: %s", error)

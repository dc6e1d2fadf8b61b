"""A worker's link to the supervisor of its process."""

import dataclasses
import faulthandler
import json
import os
import threading
from collections.abc import Callable
from contextlib import closing
from time import monotonic

from . import _handover, _lease
from ._core import Core
from ._errors import QueenError
from ._handover import Overdue, Route
from ._lease_table import Slot, Table
from ._runtime import log


class Reporter:
    """Writes lines of JSON to the supervisor."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._lock = threading.Lock()

    def send(self, **report: object) -> bool:
        """Returns whether the supervisor is alive."""
        data = json.dumps(report, default=dataclasses.asdict).encode() + b"\n"
        try:
            with self._lock:
                while data:
                    data = data[os.write(self._descriptor, data) :]
        except BrokenPipeError:
            return False
        return True


class Supervision:
    def __init__(self, worker: int, table: Table, reporter: Reporter, replace_process: Callable[[], None]) -> None:
        self.worker = worker
        self.replace_process = replace_process
        # Whether the process stops only because a job ignores its time limit.
        self.is_replacing = False
        self._table = table
        self._reporter = reporter
        self._route: Route | None = None
        self._reported: tuple[object, object] | None = None

    def add(self, core: Core, length: int, lease_id: str, requested: float) -> Slot | None:
        self.report_route(core, length)
        return self._table.add(lease_id, self.worker, requested)

    def allow_blocking(self) -> None:
        """For a job without a time limit, which may take the interpreter lock before the process's watchdog sees it."""
        faulthandler.cancel_dump_traceback_later()

    def report_route(self, core: Core, length: int) -> None:
        """Sends the route if its first URL or its token has changed."""
        transport = core.transport
        current = transport.current(), transport.tokens and transport.tokens.cached()
        if current != self._reported:
            trust = self._route.trust if self._route else _handover.trust_of(core.settings.tls)
            self._route, self._reported = Route.of(transport, trust, length), current
            self._reporter.send(worker=self.worker, route=self._route)

    def prepare_handover(self, jobs: list[Overdue]) -> bool:
        """Renews the jobs' leases as the supervisor would. Returns whether that works."""
        assert self._route
        length = self._route.lease
        with closing(self._route.transport()) as transport:
            try:
                for lease_id in {job.ack["leaseId"] for job in jobs}:
                    _handover.run(transport, _lease.extend(transport, lease_id, length, monotonic() + length / 3))
            except QueenError as error:
                log.warning("the supervisor cannot reach the broker, so overdue jobs fail before they end: %s", error)
                return False
        return True

    def fail_here(self, core: Core, jobs: list[Overdue]) -> None:
        assert self._route
        with closing(self._route.transport(core.settings.tls)) as transport:
            _handover.run(transport, _handover.fail(transport, jobs, self._route.lease))

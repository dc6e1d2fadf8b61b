"""The supervisor's care for one process: it renews the leases that the process cannot, and cleans up after it."""

import json
import math
import os
import signal
import threading
import time
from contextlib import closing, suppress
from time import monotonic

from . import _handover, _lease, _lease_table
from ._errors import QueenError
from ._handover import Overdue, Route
from ._runtime import log
from ._stop_timeout import HANDLER_WAIT, REQUEST_WAIT

# Fractions of a lease. The process itself renews after a third, and cancels its handlers after 0.8.
_RENEW_AFTER = 0.5
_KILL_AFTER = 0.9
# A killed process runs no more code, but stays in its group until its parent has reaped it.
_GROUP_WAIT = 1.0
# How long a process has to exit after its workers have ended at their stop timeout.
_EXIT_WAIT = 1.0
# Releases in flight for one worker.
_RELEASES_MAX = 16
_SEPARATE = (
    "process %d is blocked beyond a job's time limit, possibly by a job of another worker. To give workers their own"
    " processes, name each as a target: python -m queen_client app:reports app:mail"
)


class Keeper:
    def __init__(self, stop_timeout: float | None) -> None:
        self.stopped_at = math.inf
        self._stop_timeout = stop_timeout
        self._kill_at = math.inf
        # Whether a stop timeout has ended jobs, whose leases are released after the process's end (rule W25).
        self._is_interrupted = False
        self.table = _lease_table.create()
        self._reports, self.reporter = os.pipe()
        os.set_blocking(self._reports, False)
        self._unread = b""
        self._routes: dict[int, Route] = {}
        self._overdue: list[Overdue] = []
        self._thread: threading.Thread | None = None
        self._is_killed = False
        # While a job is blocked beyond its limit: until when another may be the cause.
        self._excused_until: float | None = None

    def watch(self, pid: int) -> None:
        """Called at each tick while the process lives."""
        self._read_reports()
        now, due = monotonic(), []
        self._enforce_stop_timeout(pid, now)
        entries = [entry for entry in _lease_table.read(self.table) if entry.worker in self._routes]
        is_excused = self._is_excused(pid, [entry for entry in entries if entry.has_handler], now)
        for entry in entries:
            age = self._age(entry, now)
            is_overdue = entry.has_handler and now >= entry.limit_at and not is_excused
            if age >= _KILL_AFTER and entry.has_handler and not self._is_killed:
                self._is_killed = True
                reason = "its job is over the time limit" if is_overdue else "its lease cannot be renewed"
                log.warning("process %d is killed, because it is blocked and %s", pid, reason)
                kill_group(pid)
            elif _RENEW_AFTER <= age < 1 and not is_overdue:
                due.append(entry)
        if due and not (self._is_killed or self.is_busy()):
            self._thread = threading.Thread(target=self._renew, args=(due,), daemon=True)
            self._thread.start()

    def finish(self, pid: int, has_crashed: bool) -> None:
        """Called when the process has ended."""
        self._read_reports()
        if has_crashed or self._overdue or self._is_interrupted:
            kill_group(pid)
        self._thread = threading.Thread(target=self._clean_up, args=(pid, self._thread), daemon=True)
        self._thread.start()

    def is_busy(self) -> bool:
        return self._thread is not None and self._thread.is_alive()

    def _enforce_stop_timeout(self, pid: int, now: float) -> None:
        if self._stop_timeout is not None:
            # A process that is blocked cannot cancel its jobs.
            self._kill_at = min(self._kill_at, self.stopped_at + self._stop_timeout + HANDLER_WAIT + REQUEST_WAIT)
        if now >= self._kill_at and not self._is_killed:
            self._is_killed = self._is_interrupted = True
            log.warning("process %d is killed, because it is still running after the stop timeout", pid)
            kill_group(pid)

    def _age(self, entry: _lease_table.Entry, now: float) -> float:
        return (now - entry.requested) / self._routes[entry.worker].lease

    def _is_excused(self, pid: int, running: list[_lease_table.Entry], now: float) -> bool:
        """Any running job may hold the interpreter lock, so the last of their limits decides.

        A job without a limit excuses no other, because a runaway job beside it would never end.
        """
        late = [entry for entry in running if now >= entry.limit_at]
        if not late:
            self._excused_until = None
        elif self._excused_until is None and any(self._age(entry, now) >= _RENEW_AFTER for entry in late):
            self._excused_until = max(entry.limit_at for entry in running if entry.limit_at < math.inf)
            if len({entry.worker for entry in running}) > 1:
                log.warning(_SEPARATE, pid)
        return now < (self._excused_until or 0)

    def _read_reports(self) -> None:
        with suppress(BlockingIOError):
            while data := os.read(self._reports, 1 << 16):
                self._unread += data
        *lines, self._unread = self._unread.split(b"\n")
        for report in map(json.loads, lines):
            if "route" in report:
                self._routes[report["worker"]] = Route(**report["route"])
            elif "stop_timeout" in report:
                self._stop_timeout = report["stop_timeout"]
            elif "interrupted" in report:
                self._is_interrupted, self._kill_at = True, monotonic() + _EXIT_WAIT
            else:
                self._overdue = [Overdue(**job) for job in report["overdue"]]

    def _renew(self, entries: list[_lease_table.Entry]) -> None:
        for worker in {entry.worker for entry in entries}:
            route = self._routes[worker]
            with closing(route.transport()) as transport:
                try:
                    for entry in (entry for entry in entries if entry.worker == worker):
                        renewal = _lease.extend(transport, entry.lease_id, route.lease, monotonic() + route.lease / 5)
                        if (response := _handover.run(transport, renewal)).value[1]:
                            _lease_table.record_renewal(self.table, entry, response.sent_at)
                except QueenError as error:
                    log.warning("cannot renew a lease for a process that is blocked: %s", error)
            time.sleep(route.lease / 20)

    def _clean_up(self, pid: int, renewals: threading.Thread | None) -> None:
        end = monotonic() + _GROUP_WAIT
        has_leases = bool(self._overdue) or self._is_interrupted
        while has_leases and monotonic() < end and kill_group(pid):
            time.sleep(0.01)
        for worker in {job.worker for job in self._overdue}:
            route, jobs = self._routes[worker], [job for job in self._overdue if job.worker == worker]
            with closing(route.transport()) as transport:
                _handover.run(transport, _handover.fail(transport, jobs, route.lease))
        if has_leases:
            self._release_rest()
        if renewals:
            renewals.join()
        os.close(self.table)
        os.close(self._reports)

    def _release_rest(self) -> None:
        def release(route: Route, leases: list[str]) -> None:
            with closing(route.transport()) as transport:
                for lease_id in leases:
                    _handover.run(transport, _lease.release(transport, lease_id, end, started.get(lease_id, ())))

        end, failed = monotonic() + REQUEST_WAIT, {job.ack["leaseId"] for job in self._overdue}
        entries = [entry for entry in _lease_table.read(self.table) if entry.lease_id not in failed]
        started = _lease_table.read_jobs(self.table)
        threads = []
        for worker, route in self._routes.items():
            leases = [entry.lease_id for entry in entries if entry.worker == worker]
            for first in range(min(len(leases), _RELEASES_MAX)):
                threads.append(threading.Thread(target=release, args=(route, leases[first::_RELEASES_MAX])))
                threads[-1].start()
        for thread in threads:
            thread.join()


def kill_group(pid: int) -> bool:
    """Returns whether the group still had a member."""
    try:
        os.killpg(pid, signal.SIGKILL)
    except (ProcessLookupError, PermissionError):
        return False
    return True

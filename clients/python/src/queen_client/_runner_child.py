"""One process of `python -m queen_client`."""

import asyncio
import faulthandler
import functools
import importlib
import inspect
import logging
import os
import select
import signal
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import closing

from ._async_worker import AsyncWorker
from ._handover import Overdue
from ._lease_table import Table
from ._pops import PARTITIONS_MAX
from ._runtime import log
from ._supervision import Reporter, Supervision
from ._sync_worker import Worker
from ._worker import LIMIT_GRACE

# Exit codes. After any other, including a handler's own `os._exit`, the process is replaced.
STOPPED = 73
FAILED = 74
_REPLACE = 75
EXIT_CODES = (STOPPED, FAILED, _REPLACE)

LOG_FORMAT = "%(asctime)s %(levelname)s [%(process)d] %(message)s"

_BEAT = 0.25
_LEASES_MAX = 10_000

_Workers = list[Worker | AsyncWorker]


def run(module: str, name: str, stop_timeout: float | None, lifeline: int, table: int, reporter: int) -> int:
    for descriptor in lifeline, table, reporter:
        os.set_inheritable(descriptor, False)
    # An async factory shares its event loop with the workers. The loop is created on first use, after the import.
    with closing(asyncio.Runner()) as loop:
        try:
            workers = _load(module, name, loop)
        except Exception:
            log.exception("cannot load %s:%s", module, name)
            return FAILED
        logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)
        for worker in workers if stop_timeout is not None else ():
            worker._settings.stop_timeout = stop_timeout
        return _Process(workers, table, Reporter(reporter)).run(lifeline, loop)


async def _awaited(pending: Awaitable[object]) -> object:
    return await pending


def _load(module: str, name: str, loop: asyncio.Runner) -> _Workers:
    if sys.flags.safe_path:
        # With `-P` or `-I`, the application's directory comes last, so that it shadows no other module.
        sys.path.append(os.getcwd())
    found = functools.reduce(getattr, name.split("."), importlib.import_module(module))
    made: object = found() if callable(found) else found
    if inspect.isawaitable(made):
        made = loop.run(_awaited(made))
    items = list(made) if isinstance(made, list | tuple) else [made]
    workers = [item for item in items if isinstance(item, Worker | AsyncWorker)]
    if not workers or len(workers) < len(items):
        raise TypeError(f"expected a worker, a list of them, or a function that returns one, not {made!r}")
    # The process runs and stops all workers together.
    members: _Workers = [member for worker in workers for member in (worker, *worker._others)]
    for worker in workers:
        worker._others = ()
    return members


class _Process:
    def __init__(self, workers: _Workers, descriptor: int, reporter: Reporter) -> None:
        self._workers = workers
        self._status = STOPPED
        self._is_told_to_stop = False
        self._loop_beat: float | None = None
        self._reporter = reporter
        self._ended: set[Worker | AsyncWorker] = set()
        leases = sum(min(it._settings.concurrency + PARTITIONS_MAX, _LEASES_MAX) for it in workers)
        # Each lease takes a slot, and so does the latest job of each of its claims.
        table = Table(descriptor, 2 * leases)
        for index, worker in enumerate(workers):
            worker._supervision = Supervision(index, table, reporter, self._replace)

    def run(self, lifeline: int, loop: asyncio.Runner) -> int:
        timeouts = [it._settings.stop_timeout for it in self._workers]
        self._reporter.send(stop_timeout=None if None in timeouts else max(it or 0 for it in timeouts))
        _handle_signals(lambda *_: self._obey_stop(_REPLACE))
        _start(lambda: self._stop_without_supervisor(lifeline))
        _start(self._watch)
        threads = [_start(functools.partial(self._run, it)) for it in self._workers if isinstance(it, Worker)]
        if concurrent := [it for it in self._workers if isinstance(it, AsyncWorker)]:
            with loop:
                loop.run(self._run_async(concurrent))
        while threads := [thread for thread in threads if thread.is_alive()]:
            threads[0].join(_BEAT)
            if overdue := self._only_overdue():
                self._hand_over(overdue)
        return self._status

    def _replace(self) -> None:
        if self._status == STOPPED:
            self._set_replacing()
            self._stop(_REPLACE)

    def _obey_stop(self, status: int) -> None:
        self._is_told_to_stop = True
        self._set_replacing()
        self._stop(status)

    def _set_replacing(self) -> None:
        for worker in self._workers:
            if worker._supervision:
                worker._supervision.is_replacing = not self._is_told_to_stop

    def _note_end(self, worker: Worker | AsyncWorker) -> None:
        self._ended.add(worker)
        self._stop(STOPPED)
        consumers = [it._consumer for it in self._workers if it._consumer]
        if self._ended.issuperset(self._workers) and any(it.has_interrupted_jobs() for it in consumers):
            self._reporter.send(interrupted=True)

    def _stop(self, status: int) -> None:
        if self._status != FAILED and status != STOPPED:
            self._status = status
        for worker in self._workers:
            worker.stop()

    def _stop_without_supervisor(self, lifeline: int) -> None:
        # Unlike a read, this also yields under gevent.
        select.select([lifeline], [], [])
        self._obey_stop(STOPPED)

    def _run(self, worker: Worker) -> None:
        try:
            worker.run()
        except Exception as error:
            log.error("a worker has failed: %r", error)
            self._stop(FAILED)
        self._note_end(worker)

    async def _run_async(self, workers: list[AsyncWorker]) -> None:
        async def run(worker: AsyncWorker) -> None:
            try:
                await worker.run()
            except Exception as error:
                log.error("a worker has failed: %r", error)
                self._stop(FAILED)
            self._note_end(worker)

        running = asyncio.gather(*map(run, workers))
        while not running.done():
            self._loop_beat = time.monotonic()
            await asyncio.wait([running], timeout=_BEAT)
            if self._only_overdue():
                for worker in workers:
                    if consumer := worker._consumer:
                        await consumer._core.pushes.flush()
                if overdue := self._only_overdue():
                    self._hand_over(overdue)
        self._loop_beat = None

    def _only_overdue(self) -> dict[Worker | AsyncWorker, list[Overdue]]:
        """The jobs that ignore their time limit, if the process has no others."""
        left = {it: it._consumer.overdue if it._consumer else [] for it in self._workers if it not in self._ended}
        return left if all(left.values()) else {}

    def _hand_over(self, overdue: dict[Worker | AsyncWorker, list[Overdue]]) -> None:
        """Ends the process. The supervisor ends the programs that it has started, and only then fails the jobs."""
        for worker in self._workers:
            if isinstance(worker, Worker) and worker._consumer:
                worker._core.runtime.run(worker._core.pushes.flush())
        sys.stdout.flush()
        sys.stderr.flush()
        links = [(it._supervision, it._consumer, jobs) for it, jobs in overdue.items()]
        is_possible = all(link and link.prepare_handover(jobs) for link, _, jobs in links)
        if is_possible and self._reporter.send(overdue=[job for jobs in overdue.values() for job in jobs]):
            os._exit(FAILED if self._status == FAILED else _REPLACE)
        for link, consumer, jobs in links:
            if link and consumer:
                link.fail_here(consumer._core, jobs)
        os.killpg(os.getpid(), signal.SIGKILL)

    def _watch(self) -> None:
        """Ends the process if a job keeps the interpreter or the event loop from enforcing its time limit."""
        limits = [limit for worker in self._workers for limit in worker._settings.all_time_limits()]
        if not (longest := max(limits, default=0)):
            return
        while True:
            beat = self._loop_beat or time.monotonic()
            if any(it._consumer and it._consumer.has_unlimited_job() for it in self._workers):
                faulthandler.cancel_dump_traceback_later()
            else:
                # This timer needs no interpreter lock.
                left = beat + longest + LIMIT_GRACE - time.monotonic()
                faulthandler.dump_traceback_later(max(left, 0.001), exit=True, file=2)
            time.sleep(_BEAT)


def _handle_signals(handler: Callable[..., object]) -> None:
    """A fork gets the earlier handlers back, so that SIGTERM ends it, as `multiprocessing` expects."""
    earlier = {number: signal.signal(number, handler) for number in (signal.SIGTERM, signal.SIGINT)}
    forking = threading.local()

    def block() -> None:
        # Python discards a signal that a fork receives before it runs again.
        forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, earlier)

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, forking.mask)

    def restore() -> None:
        for number, previous in earlier.items():
            if signal.getsignal(number) is handler:
                signal.signal(number, signal.SIG_DFL if previous is None else previous)
        unblock()

    os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=restore)


def _start(target: Callable[[], object]) -> threading.Thread:
    thread = threading.Thread(target=target, name="queen-runner", daemon=True)
    thread.start()
    return thread

"""The worker for threads."""

import os
import threading
from collections.abc import Sequence

from ._handlers import Handler
from ._job import Job
from ._options import WorkerSettings
from ._processes import Processes
from ._supervision import Supervision
from ._worker import Consumer


class Worker:
    """Processes a queue for a consumer group, with a thread for each running handler. `Client.worker` creates it."""

    # The workers of further queues, which run and stop with this one.
    _others: Sequence["Worker"] = ()

    def __init__(self, cores: Processes, running: set["Worker"], settings: WorkerSettings, handler: Handler) -> None:
        self._cores = cores
        self._running = running
        self._settings = settings
        self._handler = handler
        self._consumer: Consumer | None = None
        self._supervision: Supervision | None = None
        self._is_stopped = False
        self._handling: set[int] = set()

    def run(self) -> None:
        """Works until `stop` is called. Raises an error only if the broker refuses the worker for good.

        Ctrl-C stops the worker gracefully. A second one cancels the jobs, and does not wait for them.
        """
        if self._consumer:
            raise RuntimeError("a worker can run only once")
        consumers = {worker: worker._prepare() for worker in (self, *self._others)}
        if self._is_stopped:
            return
        errors: list[Exception] = []

        def work(worker: Worker) -> None:
            try:
                self._core.runtime.run(consumers[worker].run())
            except Exception as error:
                errors.append(error)
            finally:
                self.stop()
                self._running.discard(worker)
                worker._ended.set()

        self._running.update(consumers)
        try:
            # The calling thread stays outside the core, so that its signal handlers can use the client.
            for worker in consumers:
                threading.Thread(target=work, args=[worker], name="queen-worker", daemon=True).start()
            self._wait()
        except (KeyboardInterrupt, SystemExit):
            self.stop()
            self._wait()
            raise
        finally:
            for consumer in consumers.values():
                consumer.abort()
        if errors:
            raise errors[0]

    def stop(self) -> None:
        """Starts a graceful stop. Any thread and any signal handler may call it."""
        self._is_stopped = True
        for consumer in filter(None, (it._consumer for it in (self, *self._others))):
            consumer.stop()

    def _prepare(self) -> Consumer:
        self._core, self._ended, self._pid = self._cores.available(), threading.Event(), os.getpid()
        self._consumer = Consumer(self._core, self._settings, self._invoke, self._supervision)
        return self._consumer

    def _wait(self) -> None:
        # In steps, because a signal that another thread receives does not end a wait for a lock.
        while not all(it._ended.wait(0.25) for it in (self, *self._others)):
            continue

    async def _invoke(self, job: Job) -> BaseException | None:
        runtime, thread = self._core.runtime, threading.get_ident()
        self._handling.add(thread)
        try:
            return runtime.unlocked(lambda: runtime.as_application(self._handler.call, job))
        finally:
            self._handling.discard(thread)

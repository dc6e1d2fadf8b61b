"""The worker for asyncio."""

import asyncio
import contextvars
import threading
import time
from collections.abc import Sequence

from ._blocking import BlockingRuntime
from ._core import Core, Cores
from ._errors import QueenError
from ._handlers import Handler, WrongHandler
from ._job import Job
from ._options import WorkerSettings
from ._runtime import log
from ._supervision import Supervision
from ._transport import Transport
from ._worker import Consumer

# The worker whose handler the current task runs, and that task.
_HANDLING: contextvars.ContextVar[tuple[object, object] | None] = contextvars.ContextVar("handling", default=None)


class AsyncWorker:
    """Processes a queue for a consumer group. `AsyncClient.worker` creates it."""

    # The workers of further queues, which run and stop with this one.
    _others: Sequence["AsyncWorker"] = ()

    def __init__(self, cores: Cores, running: set["AsyncWorker"], settings: WorkerSettings, handler: Handler) -> None:
        self._cores = cores
        self._running = running
        self._settings = settings
        self._handler = handler
        self._consumer: Consumer | None = None
        self._supervision: Supervision | None = None
        self._is_stopped = False
        self._ended = asyncio.Event()

    async def run(self) -> None:
        """Works until `stop` is called. Raises an error only if the broker refuses the worker for good.

        Cancelling this call, as `asyncio.run` does on Ctrl-C, stops the worker gracefully. Cancelling it again cancels
        the handlers.
        """
        if self._consumer:
            raise RuntimeError("a worker can run only once")
        if not self._others:
            return await self._run(self)
        runs = [worker._run(self) for worker in (self, *self._others)]
        for error in filter(None, await asyncio.gather(*runs, return_exceptions=True)):
            raise error

    async def _run(self, first: "AsyncWorker") -> None:
        core, self._loop = self._cores(), asyncio.get_running_loop()
        self._consumer = Consumer(core, self._settings, self._invoke, self._supervision)
        if self._is_stopped:
            return
        self._running.add(self)
        reserve = _Reserve(core, self._consumer, self._settings.lease)
        try:
            await self._consumer.run()
        except Exception:
            # Not for a cancellation, which reaches each worker, and would abort one that is already stopping.
            first.stop()
            raise
        finally:
            reserve.end()
            self._running.discard(self)
            self._ended.set()

    def stop(self) -> None:
        """Starts a graceful stop: `run` returns when running handlers have finished and the rest is released."""
        self._is_stopped = True
        for worker in self._others:
            worker.stop()
        if self._consumer is None or self._ended.is_set() or self._loop.is_closed():
            return
        self._consumer.start_no_handler()
        # Also wakes a loop that a signal handler has interrupted.
        self._loop.call_soon_threadsafe(self._consumer.stop)

    def _is_on_this_loop(self) -> bool:
        try:
            return asyncio.get_running_loop() is self._loop
        except RuntimeError:
            return False

    def _is_in_handler(self) -> bool:
        return _HANDLING.get() == (self, asyncio.current_task())

    async def _invoke(self, job: Job) -> BaseException | None:
        _HANDLING.set((self, asyncio.current_task()))
        outcome = await self._handler.call_async(job)
        if isinstance(outcome, WrongHandler) and self._consumer:
            self._consumer.fail(outcome)
        return outcome


class _Reserve:
    """Renews leases from a thread of its own while handlers block the event loop."""

    def __init__(self, core: Core, consumer: Consumer, length: int) -> None:
        self._core = core
        self._consumer = consumer
        self._interval = length / 10
        self._loop = asyncio.get_running_loop()
        self._has_turned = threading.Event()
        self._has_ended = threading.Event()
        threading.Thread(target=self._watch, name="queen-renewals", daemon=True).start()

    def end(self) -> None:
        self._has_ended.set()

    def _watch(self) -> None:
        self._has_turned.set()
        while not self._has_ended.wait(self._interval):
            if not self._has_turned.is_set():
                # A loop that has been stopped runs no handler.
                if self._loop.is_running():
                    runtime = BlockingRuntime(has_failover=False)
                    runtime.run(self._renew(runtime))
                elif self._loop.is_closed():
                    return
                continue
            self._has_turned.clear()
            try:
                self._loop.call_soon_threadsafe(self._has_turned.set)
            except RuntimeError:
                return  # The loop has been closed.

    async def _renew(self, runtime: BlockingRuntime) -> None:
        usual = self._core.transport
        token = usual.tokens.cached() if usual.tokens else None
        transport = Transport(runtime, usual.endpoints(), token, usual.timeout, usual.deadline)
        try:
            for lease in list(self._consumer.leases):
                if lease.is_due() and not lease.is_ended and not any(map(self._consumer.is_hung, list(lease.claims))):
                    await lease.extend(transport, time.monotonic() + self._interval)
        except QueenError as error:
            log.warning("cannot renew a lease while the event loop is blocked: %s", error)
        finally:
            transport.close()

"""What the core needs from its surroundings: connections, waits and tasks.

The core is a set of coroutines that do no I/O themselves. They await only the methods below, and assume that no other
part of the core runs between two awaits. `_asyncio.py` runs them on an event loop. `_blocking.py` runs them in threads,
where no await ever suspends.
"""

import logging
from collections.abc import Callable, Coroutine
from typing import Any, Protocol, TypeVar

from ._http import Endpoint, HttpResponse

T = TypeVar("T")
Work = Coroutine[Any, Any, None]

log = logging.getLogger("queen_client")


class Signal(Protocol):
    """Wakes one waiter, which must check its condition again. A `set` without a waiter ends the next wait."""

    def set(self) -> None: ...

    async def wait(self, timeout: float | None = None) -> None: ...


class Connection(Protocol):
    def is_reusable(self) -> bool:
        """Whether it can carry another request."""

    async def exchange(self, request: bytes, timeout: float) -> HttpResponse:
        """Raises OSError if no complete response arrives in time."""

    def abort(self) -> None:
        """Makes a running exchange fail."""

    def close(self) -> None: ...


class Attempt:
    """Lets another task end an attempt, whether that is connecting or waiting for its response."""

    __slots__ = ("is_aborted", "_interrupt")

    def __init__(self) -> None:
        self.is_aborted = False
        self._interrupt: Callable[[], object] | None = None

    def on_abort(self, interrupt: Callable[[], object]) -> None:
        """Sets what makes the current step fail."""
        self._interrupt = interrupt
        if self.is_aborted:
            interrupt()

    def abort(self) -> None:
        self.is_aborted = True
        if self._interrupt:
            self._interrupt()


class Tasks(Protocol):
    """The tasks of one owner."""

    running: int
    threads_max: int

    def spawn(self, work: Work) -> None:
        """Runs work that may wait for a long time."""

    def queue(self, work: Work) -> None:
        """Runs work in order of arrival, on at most `threads_max` threads.

        Queued work may queue more only after its last await.
        """

    def close(self) -> None:
        """Cancels what can be cancelled, and waits for nothing."""


class Runtime(Protocol):
    def signal(self) -> Signal: ...

    def tasks(self, on_end: Callable[[BaseException | None], None], *, delays_exit: bool = False) -> Tasks:
        """`on_end` is called after each task, with what it raised."""

    async def sleep(self, seconds: float) -> None: ...

    def timer(self, delay: float, function: Callable[[], None]) -> Callable[[], object]:
        """Calls a function of the core after a delay. Returns what cancels that."""

    async def connect(self, endpoint: Endpoint, timeout: float, attempt: Attempt) -> Connection:
        """Raises OSError if it fails."""

    async def call(self, function: Callable[[], Any]) -> Any:
        """Runs the application's code while the rest of the core continues."""

    def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Runs work of the core for a thread of the application, and waits for it."""

    def later(self, function: Callable[[], object]) -> None:
        """Runs the application's code as soon as that is safe, such as a log handler or a future's callback."""

    def interrupter(self) -> Callable[[], object] | None:
        """A function that interrupts the current task, if that is possible."""

    def is_overdue(self) -> bool:
        """Whether the application's code has kept all other tasks waiting."""


def report_failure(runtime: Runtime, message: str) -> Callable[[BaseException | None], None]:
    return lambda error: warn(runtime, message, error=error) if isinstance(error, Exception) else None


def warn(runtime: Runtime, message: str, *arguments: object, error: BaseException | None = None) -> None:
    runtime.later(lambda: log.warning(message, *arguments, exc_info=error))

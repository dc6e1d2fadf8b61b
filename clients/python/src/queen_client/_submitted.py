"""The future that `Client.submit` returns."""

from collections.abc import Callable
from concurrent.futures import Future

from ._blocking import BlockingRuntime
from ._push_items import Push, Pushed
from ._pushes import Pushes
from ._unread import Watched


class Submitted(Future[Pushed], Watched):
    """It changes only under the runtime's lock, and its callbacks run after that has been released."""

    def __init__(self, runtime: BlockingRuntime, pushes: Pushes, push: Push) -> None:
        super().__init__()
        self._runtime = runtime
        self._pushes = pushes
        self._unread = pushes.unread
        self._push: Push | None = push

    def cancel(self) -> bool:
        """Succeeds if no attempt can have stored the message."""

        async def withdraw() -> bool:
            return self.withdraw()

        return not self._runtime.is_inside() and self._runtime.run(withdraw())

    def withdraw(self) -> bool:
        if self._push and not self.done() and not self._push.may_be_stored():
            push, self._push = self._push, None
            super().cancel()
            self.set_running_or_notify_cancel()
            self._pushes.discard(push)
        return self.cancelled()

    def set_result(self, result: Pushed) -> None:
        self._push = None
        super().set_result(result)

    def set_exception(self, exception: BaseException | None) -> None:
        self._push = None
        self._note_failure(exception)
        super().set_exception(exception)

    def result(self, timeout: float | None = None) -> Pushed:
        self.exception(timeout)
        return super().result()

    def exception(self, timeout: float | None = None) -> BaseException | None:
        error = super().exception(timeout)
        self._note_read()
        return error

    def add_done_callback(self, fn: Callable[[Future[Pushed]], object]) -> None:
        def call(future: Future[Pushed]) -> None:
            if self._runtime.is_locked_here():
                self._runtime.later(lambda: fn(future))
            else:
                fn(future)

        super().add_done_callback(call)

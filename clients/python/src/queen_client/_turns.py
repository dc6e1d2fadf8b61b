"""Limits a client's concurrent attempts, because each needs a file descriptor."""

from ._runtime import Runtime, Signal


class Turns:
    """Callers get their turns in order. `leave` is safe at any time, so an interrupted caller cannot keep one."""

    def __init__(self, runtime: Runtime, limit: float) -> None:
        self._runtime = runtime
        self._limit = limit
        self._holders: set[object] = set()
        self._waiting: dict[object, Signal] = {}

    def enter(self, caller: object) -> bool:
        """Returns whether the caller has its turn."""
        if len(self._holders) < self._limit and not self._waiting:
            self._holders.add(caller)
        return caller in self._holders

    async def wait(self, caller: object, timeout: float) -> None:
        """The caller keeps its place after a timeout."""
        if caller not in self._waiting:
            self._waiting[caller] = self._runtime.signal()
        wakeup = self._waiting[caller]
        self._pass_on()
        await wakeup.wait(timeout)

    def leave(self, caller: object) -> None:
        self._holders.discard(caller)
        if self._waiting:
            self._waiting.pop(caller, None)
            self._pass_on()

    def _pass_on(self) -> None:
        while self._waiting and len(self._holders) < self._limit:
            self._holders.add(caller := next(iter(self._waiting)))
            self._waiting.pop(caller).set()

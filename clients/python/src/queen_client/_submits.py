"""Hands pushes from threads to the event loop. A round trip for each would leave only a few of them in a request."""

import asyncio
from collections import deque
from concurrent.futures import Future
from functools import partial

from ._errors import Closed
from ._loop import Loop
from ._pushes import NewPush, Pushed, Pushes


class Submits:
    """The loop starts calls in order, so a thread's later `push` or `close` comes after the pushes that wait here."""

    def __init__(self, loop: Loop, pushes: Pushes) -> None:
        self._loop = loop
        self._pushes = pushes
        self._pending: deque[tuple[NewPush, Future[Pushed]]] = deque()
        # Only callers change the first, and only the loop the second.
        self._added_bytes = 0
        self._taken_bytes = 0
        self._is_due = False

    def add(self, push: NewPush) -> Future[Pushed]:
        result: Future[Pushed] = Future()
        result.set_running_or_notify_cancel()
        if not (self._loop.runs_in_another_thread() and self._add_if_room(push, result)):
            self._loop.run(self._wait_for_room(push, result))
        return result

    def _add_if_room(self, push: NewPush, result: Future[Pushed]) -> bool:
        with self._loop.lock:
            size = self._added_bytes - self._taken_bytes + len(push.body)
            if not self._pushes.would_admit(len(self._pending) + 1, size):
                return False
            self._added_bytes += len(push.body)
            self._pending.append((push, result))
            if not self._is_due:
                try:
                    self._is_due = True
                    self._loop.submit(self._hand_over())
                except BaseException:
                    self._is_due = False
                    raise
            return True

    async def _wait_for_room(self, push: NewPush, result: Future[Pushed]) -> None:
        (await self._pushes.add(push)).add_done_callback(partial(_finish, result))

    async def _hand_over(self) -> None:
        # Without the lock: a signal handler may wait for the loop while its thread holds that.
        self._is_due = False
        for _ in range(len(self._pending)):
            # It stays here until it counts against the buffer's limits.
            push, result = self._pending[0]
            try:
                self._pushes.enqueue(push)[0].add_done_callback(partial(_finish, result))
            except Closed as error:
                result.set_exception(error)
            self._pending.popleft()
            self._taken_bytes += len(push.body)


def _finish(result: Future[Pushed], pushed: asyncio.Future[Pushed]) -> None:
    if error := pushed.exception():
        result.set_exception(error)
    else:
        result.set_result(pushed.result())

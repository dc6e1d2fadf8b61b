"""Caches the callback's token. Concurrent requests share one call (rule R4)."""

import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from time import monotonic

from ._errors import QueenError, Unauthorized, Unavailable
from ._runtime import Runtime, Signal

Token = str | Callable[[], str | Awaitable[str]]


@dataclass(slots=True, eq=False)
class Fetch:
    token: str | None = None
    error: QueenError | None = None
    waiters: list[Signal] = field(default_factory=list)


class Tokens:
    def __init__(self, runtime: Runtime, source: Token) -> None:
        self._runtime = runtime
        self._source = source
        self._current: Fetch | None = None
        self._tasks = runtime.tasks(lambda _: None)

    def cached(self) -> str | None:
        fetch = self._current
        return fetch.token if fetch else None

    async def get(self, timeout: float) -> Fetch:
        """Returns a fetch that has a token."""
        fetch = self._current
        if fetch and fetch.token:
            return fetch
        if fetch is None:
            fetch = self._current = Fetch()
            if callable(self._source):
                # In a task of its own, so that a callback that hangs fails only the attempt.
                self._tasks.spawn(self._fetch(fetch, self._source))
            else:
                _accept(fetch, self._source)
        end, wakeup = monotonic() + timeout, self._runtime.signal()
        fetch.waiters.append(wakeup)
        while not (fetch.token or fetch.error) and monotonic() < end:
            await wakeup.wait(end - monotonic())
        if fetch.token:
            return fetch
        self.discard(fetch)
        raise fetch.error or Unavailable(f"the token callback did not return within {timeout} s")

    def discard(self, fetch: Fetch) -> None:
        if self._current is fetch:
            self._current = None

    def close(self) -> None:
        self._tasks.close()

    async def _fetch(self, fetch: Fetch, callback: Callable[[], object]) -> None:
        fetch_error = Unavailable("the token callback was cancelled")
        try:
            _accept(fetch, await self._runtime.call(callback))
        except Exception as error:
            fetch_error = Unavailable(f"the token callback failed: {error!r}")
            fetch_error.__cause__ = error
        finally:
            if not (fetch.token or fetch.error):
                fetch.error = fetch_error
            while fetch.waiters:
                fetch.waiters.pop().set()


def _accept(fetch: Fetch, token: object) -> None:
    if isinstance(token, str) and re.fullmatch(r"[ -~]+", token.strip()):
        fetch.token = token.strip()
    else:
        fetch.error = Unauthorized("the token must be a non-empty string of printable ASCII characters")

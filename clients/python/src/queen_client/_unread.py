"""The failures of submitted pushes that the application has not read (rule P6)."""

import itertools
import os

from ._errors import QueenError

# Further errors are only counted, so that a producer that reads none has bounded memory.
_KEPT_MAX = 1000


class Unread:
    """It has no lock, because a signal handler may read a future."""

    def __init__(self) -> None:
        self._numbers = itertools.count(1)
        self.clear()

    def clear(self) -> None:
        self._pid = os.getpid()
        self._cleared_at = next(self._numbers)
        self._count = 0
        self._kept: dict[int, QueenError] = {}
        self._latest: QueenError | None = None

    def add(self, error: QueenError) -> int:
        """Returns the argument for `remove`, which is above 0."""
        # Those from before a fork are the parent's.
        if self._pid != os.getpid():
            self.clear()
        number = next(self._numbers)
        self._count += 1
        self._latest = error
        if len(self._kept) < _KEPT_MAX:
            self._kept[number] = error
        return number

    def remove(self, number: int) -> None:
        if number > self._cleared_at:
            self._count -= 1
            self._kept.pop(number, None)

    def raise_if_any(self) -> None:
        count = self._count if self._pid == os.getpid() else 0
        example = next(iter(self._kept.copy().values()), self._latest)
        self.clear()
        if count and example:
            text = f"{count} of the submitted pushes failed, and nobody read the result: {example}"
            error = type(example)(text, status=example.status, code=example.code)
            error.may_have_taken_effect = example.may_have_taken_effect
            error.transaction_id = example.transaction_id
            raise error


class Watched:
    """The part of a future that counts its failure as unread, until the application reads it."""

    _unread: Unread
    _failure = 0

    def _note_failure(self, error: object) -> None:
        if isinstance(error, QueenError):
            self._failure = self._unread.add(error)

    def _note_read(self) -> None:
        if failure := self._failure:
            self._failure = 0
            self._unread.remove(failure)

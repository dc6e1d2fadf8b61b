"""Reads dead letters oldest first, although the broker lists them newest first (rule J4).

Each step reads the last page of a range of times, and the next range begins after it. So the caller may replay or
delete what it has read, and a job that fails again is not visited.
"""

from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from typing import Any, NamedTuple

from ._encoding import Query

_PAGE_MAX = 1000
_TICK = timedelta(microseconds=1)

# A dead letter as the broker lists it.
Row = dict[str, Any]


class Page(NamedTuple):
    rows: list[Row]
    # Of the whole range.
    total: int


# Lists the selected dead letters, with these further parameters.
Read = Callable[[Query], Awaitable[Page]]


class OldestFirst:
    def __init__(self, read: Read) -> None:
        self._read = read
        self._from: datetime | None = None
        self._to: datetime | None = None
        # How many dead letters the range probably has, and how many of them fit into a page.
        self._left = 0
        self._size = _PAGE_MAX

    async def next(self) -> list[Row]:
        """An empty list is the end."""
        if self._to is None:
            first = await self._page(None, 0)
            if not first.rows:
                return []
            self._to = _time(first.rows[0]) + _TICK
            if len(first.rows) == first.total:
                return _in_order(first.rows)
            self._left, self._size = first.total, len(first.rows)
        if not self._left:
            return []
        rows, total = await self._last_page()
        if len(rows) == total:
            self._left = 0
            return _in_order(rows)
        # Dead letters with the page's newest time may also be on the page before it.
        self._from = newest = _time(rows[0])
        if not (older := [row for row in rows if _time(row) < newest]):
            older, self._from = await self._all_at(newest), newest + _TICK
        self._left, self._size = max(total - len(older), 1), min(self._size + self._size // 8 + 1, _PAGE_MAX)
        return _in_order(older) or await self.next()

    async def _last_page(self) -> Page:
        while True:
            offset = max(self._left - self._size, 0)
            page = await self._page(self._to, offset)
            if not page.total or (page.rows and offset + len(page.rows) == page.total):
                return page
            if page.rows and page.total == self._left:
                # The broker has cut the page at its limit of bytes.
                self._size = len(page.rows)
            self._left = page.total

    async def _all_at(self, time: datetime) -> list[Row]:
        """For a time that fills a page. The range begins with it."""
        found: dict[str, Row] = {}
        offset, total = 0, None
        while total is None or offset < total:
            page = await self._page(time + _TICK, offset)
            found |= {row["id"]: row for row in page.rows}
            if total is not None and page.total < total:
                # Another client's deletions have moved rows before the offset.
                offset = max(offset - (total - page.total), 0)
            else:
                offset += len(page.rows)
            total = page.total
        return list(found.values())

    async def _page(self, to: datetime | None, offset: int) -> Page:
        times = {name: time.isoformat() for name, time in (("from", self._from), ("to", to)) if time}
        return await self._read({**times, "offset": offset, "limit": _PAGE_MAX})


def _time(row: Row) -> datetime:
    return datetime.fromisoformat(row["failedAt"])


def _in_order(rows: list[Row]) -> list[Row]:
    """The dead letters of one ack have the same time."""
    return sorted(reversed(rows), key=lambda row: (_time(row), row["offset"]))

"""Rule J4: the iteration yields each dead letter once, oldest first, whatever happens to the list meanwhile."""

from datetime import UTC, datetime, timedelta
from random import Random

import pytest

from queen_client._dead_letter_pages import OldestFirst, Page

pytestmark = pytest.mark.anyio

START = datetime(2030, 1, 2, tzinfo=UTC)


def letter(n, tick):
    return {"id": n, "offset": n, "failedAt": (START + timedelta(microseconds=tick)).isoformat(timespec="microseconds")}


@pytest.mark.parametrize("seed", range(100))
async def test_cut_pages_equal_times_replays_and_deletions(seed):
    async def read(query):
        if stored and random.random() < deletions:
            deleted.add(stored.pop(random.randrange(len(stored)))["id"])
        start, end = (datetime.fromisoformat(query[it]) if it in query else None for it in ("from", "to"))
        times = ((it, datetime.fromisoformat(it["failedAt"])) for it in reversed(stored))
        rows = [it for it, time in times if (not start or time >= start) and (not end or time < end)]
        # As at the broker's limit of bytes.
        return Page(rows[query["offset"] :][: random.randint(shortest, 8)], len(rows))

    random, deleted, found = Random(seed), set(), []
    count, deletions, shortest = random.randrange(60), random.choice([0, 0.3]), random.choice([1, 8])
    span = random.choice([1, 4, 1000])
    stored = [letter(n, tick) for n, tick in enumerate(sorted(random.randrange(span) for _ in range(count)))]
    pages = OldestFirst(read)
    while rows := await pages.next():
        found += [row["id"] for row in rows]
        for row in rows if seed % 2 else ():
            # It is replayed, and fails again.
            stored[:] = [*(it for it in stored if it is not row), letter(row["id"] + 1000, span)]
    assert [n for n in found if n not in deleted] == [n for n in range(count) if n not in deleted]
    assert found == sorted(set(found))

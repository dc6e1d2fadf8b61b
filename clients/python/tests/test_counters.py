"""Rule W6: merged increments have the sum that the broker would calculate."""

from typing import Any

import pytest
from conftest import consume

from queen_client import AsyncClient, Job

pytestmark = pytest.mark.anyio


@pytest.mark.parametrize("deltas", [(0.1, 0.2), (0.1, 0.2, -0.3, 1), (2**60, 1), (1e-7, 2e-7)])
async def test_merged_increments_add_up_like_single_ones(
    connect: Any, admin: AsyncClient, queue: str, deltas: tuple[float, ...]
) -> None:
    def add(job: Job) -> None:
        for delta in deltas:
            job.incr("test", queue, delta, ttl=60)

    sums = [await admin.kv.incr("test", f"{queue}-single", delta, ttl=60) for delta in deltas]
    await admin.push(queue, 1)
    await consume(connect(), queue, 1, add)
    assert (await admin.kv.get("test", queue)).value == sums[-1]

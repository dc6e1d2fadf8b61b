"""Rule W6: the commits of concurrent jobs share a request, and each has its own outcome."""

import asyncio
import json

import httpx
import pytest
from conftest import consume, dead_letters, stored

pytestmark = pytest.mark.anyio

JOBS = 32


async def forward_all(client, admin, queue):
    """Job 7 pushes a duplicate."""
    await admin.configure(queue, {"retryLimit": 0})
    await admin.push(f"{queue}-out", "taken", transaction_id="o7")
    await asyncio.gather(*(admin.push(queue, n, partition=f"p{n}") for n in range(JOBS)))

    def forward(job):
        job.push(f"{queue}-out", job.data, transaction_id=f"o{job.data}")

    await consume(client, queue, JOBS, forward, concurrency=JOBS)
    assert set((await stored(admin, f"{queue}-out"))["Default"]) == {"taken", *range(JOBS)} - {7}
    assert [letter.data for letter in await dead_letters(admin, queue, 1)] == [7]


async def test_concurrent_commits_share_a_request(connect, admin, proxy, queue):
    await forward_all(connect(proxy.url), admin, queue)
    assert len(proxy.requests("transaction")) < JOBS


async def test_a_commit_that_is_not_decided_is_sent_again(connect, admin, proxy, queue):
    async def overloaded(seen, forward):
        outcomes = [{"status": 429, "body": {"error": "overloaded"}} for _ in seen.json["transactions"]]
        refused.extend(outcomes)
        return httpx.Response(
            200, text=json.dumps({"result": outcomes, "next": None} if "?" in seen.path else outcomes)
        )

    refused = []
    proxy.once("transaction/batch", overloaded)
    await forward_all(connect(proxy.url), admin, queue)
    assert refused

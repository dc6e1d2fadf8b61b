"""Rule W30: the acks of a client's workers share requests, and each part has its own pop key and outcome."""

import asyncio
import json
import threading
from contextlib import asynccontextmanager

import httpx
import pytest
from conftest import PATIENCE, Gate, answer, drop_response, logged, until

from queen_client import Forbidden, _ack_pool

pytestmark = pytest.mark.anyio

PARTS = "ack/parts"


class Member:
    """A worker with one slot, whose jobs end when the test says so."""

    def __init__(self, client, queue, kind):
        self.queue, self.jobs = queue, []
        self.permits = (threading if kind == "sync" else asyncio).Semaphore(0)
        self.worker = client.worker(queue, "g", self.handle, concurrency=1, lease=3600)
        self.ended = asyncio.ensure_future(self.worker.run())

    def handle(self, job):
        self.jobs.append((job.data, job.attempt))
        return self.permits.acquire()

    def finish(self):
        self.permits.release()

    async def reach(self, n):
        """Waits for job `n`, and checks that each job so far has run once."""
        await until(lambda: len(self.jobs) > n)
        assert self.jobs == [([self.queue, it], 1) for it in range(n + 1)]


@pytest.fixture
def team(connect, admin, proxy, queue, kind):
    """Starts workers of one client, each on a queue with three jobs in one partition."""

    @asynccontextmanager
    async def start(count):
        client, queues = connect(proxy.url, timeout=PATIENCE), [f"{queue}-{index}" for index in range(count)]
        for name in queues:
            for n in range(3):
                await admin.push(name, [name, n])
        members = [Member(client, name, kind) for name in queues]
        try:
            for member in members:
                await member.reach(0)
            yield members
        finally:
            for member in members:
                member.worker.stop()
                member.finish()
            await asyncio.wait([member.ended for member in members], timeout=PATIENCE)

    return start


@pytest.fixture
def together(team, proxy, monkeypatch):
    """Starts workers, and completes their first jobs so that the acks are the parts of one request."""
    waiting, turn = [], _ack_pool.AckPool.turn
    monkeypatch.setattr(_ack_pool, "_HOLD", PATIENCE)
    monkeypatch.setattr(_ack_pool.AckPool, "turn", lambda *given: waiting.append(given) or turn(*given))

    @asynccontextmanager
    async def start(count, prepare=lambda members: None):
        async with team(count + 2) as everyone:
            members, gates = everyone[:count], [await hold_ack(proxy, it) for it in everyone[count:]]
            prepare(members)
            for member in members:
                before = len(waiting)
                member.finish()
                await until(lambda before=before: len(waiting) > before)
            for gate in gates:
                gate.open.set()
            yield members

    return start


async def hold_ack(proxy, member):
    proxy.once(f"ack/pop/{member.queue}", gate := Gate())
    member.finish()
    await until(gate.reached.is_set)
    return gate


def keys(bodies):
    return {(it["queue"], it["popKey"]) for it in bodies}


def released(proxy):
    return keys(seen.json for seen in proxy.requests("pops/release"))


async def test_the_acks_of_several_workers_share_a_request(together, proxy, caplog):
    async with together(3, lambda members: members[2].worker.stop()) as (a, b, stopping):
        await a.reach(1)
        await b.reach(1)
        await stopping.ended
        (shared,) = proxy.requests(PARTS)
        first, second, third = shared.json["parts"]
        assert first["popKey"] != second["popKey"] and list(third) == ["queue", "body"]
        assert shared.headers["x-queen-unordered"] == shared.headers["queen-separate-jobs"] == "true"
        assert len(proxy.requests("ack")) == 3 and not logged(caplog)


async def test_a_lost_response_releases_the_pop_of_each_part(together, proxy):
    proxy.once(PARTS, drop_response)
    async with together(2) as members:
        for member in members:
            await member.reach(1)
        (shared,) = proxy.requests(PARTS)
        assert released(proxy) == keys(shared.json["parts"])
        assert len(proxy.requests("ack/batch")) == 2


async def test_a_failed_part_affects_only_its_worker(together, proxy):
    async def fail_two(seen, forward):
        refused, *others = seen.json["parts"]
        refused_ids.append(refused["body"]["acknowledgments"][0]["transactionId"].encode())
        _, good = (await proxy.upstream.post(seen.path, json={"parts": others})).json()
        failed = [{"status": 403, "body": {"error": "no grant"}}, {"status": 503, "body": {"error": "no leader"}}]
        return httpx.Response(200, text=json.dumps([*failed, good]))

    def refuse_again(seen, forward):
        is_refused = any(it in seen.body for it in refused_ids)
        return answer(403, {"error": "no grant"})(seen, forward) if is_refused else forward()

    refused_ids, proxy.hook = [], refuse_again
    proxy.once(PARTS, fail_two)
    async with together(3) as (refused, unlucky, good):
        await unlucky.reach(1)
        await good.reach(1)
        with pytest.raises(Forbidden):
            await refused.ended
        assert released(proxy) == keys(proxy.requests(PARTS)[0].json["parts"][1:2])


@pytest.mark.parametrize("refusal", [answer(403, {"error": "no"}), answer(404, "<h1>Not Found</h1>")])
async def test_workers_use_their_own_routes_after_a_refusal(together, proxy, monkeypatch, refusal):
    proxy.once(PARTS, refusal)
    async with together(2) as members:
        for member in members:
            await member.reach(1)
        # Any further use of the pool fails its worker.
        monkeypatch.delattr(_ack_pool.AckPool, "turn")
        for member in members:
            member.finish()
            await member.reach(2)
        assert len(proxy.requests(PARTS)) == 1


async def test_hanging_acks_do_not_hold_up_another_worker(team, proxy):
    async with team(3) as (*others, last):
        gates = [await hold_ack(proxy, member) for member in others]
        last.finish()
        await last.reach(1)
        for gate in gates:
            gate.open.set()

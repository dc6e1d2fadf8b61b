"""Rule T1: concurrent transactions share requests, keep their order for each key, and have their own outcomes."""

import asyncio
import json
import threading

import httpx
import pytest
from both import in_thread
from conftest import PATIENCE, Gate, answer, drop_response, until

from queen_client import Client, Conflict, Forbidden, Invalid, JobKind, Unavailable, _commits

pytestmark = pytest.mark.anyio


def sent(proxy):
    """The transactions of each request."""
    return [seen.json.get("transactions", [seen.json]) for seen in proxy.requests("transaction")]


def sizes(proxy):
    return [len(transactions) for transactions in sent(proxy)]


def values(proxy):
    return [[it["kv"][-1]["value"] for it in transactions] for transactions in sent(proxy)]


def commits_of(client):
    return (client.inner._cores.available() if hasattr(client, "inner") else client._cores()).commits


async def start(client, call):
    """Returns when the call has its place."""
    callers = commits_of(client)._callers
    before, task = set(callers), asyncio.create_task(call)
    await asyncio.sleep(0)
    await until(lambda: task.done() or set(callers) - before)
    return task


async def hold(proxy, call):
    """Starts a call whose request waits for the gate."""
    proxy.once("transaction", gate := Gate())
    task = asyncio.create_task(call)
    await gate.reached.wait()
    return gate, task


async def together(client, proxy, queue, calls):
    """The outcomes of calls that have all waited for room in a request."""
    held = [await hold(proxy, client.kv.put(queue, key, 0, ttl=600)) for key in ("held-1", "held-2")]
    tasks = [await start(client, call) for call in calls]
    proxy.seen.clear()
    held[0][0].open.set()
    outcomes = await asyncio.gather(*tasks, return_exceptions=True)
    held[1][0].open.set()
    await asyncio.gather(*(task for _, task in held))
    return outcomes


async def test_concurrent_calls_share_a_request(connect, proxy, queue):
    client = connect(proxy.url, timeout=PATIENCE)
    (writes := client.transaction()).push(queue, 0)
    calls = [client.push_later(queue, 1, delay=600), client.commit(writes)]
    calls += [client.kv.incr(queue, f"k{n}", n, ttl=600) for n in range(5)]
    key, _, *counts = await together(client, proxy, queue, calls)
    assert counts == list(range(5)) and await client.timers.cancel(queue, key)
    assert [seen.path for seen in proxy.seen] == ["/api/v1/transaction/batch", "/api/v1/transaction"]


@pytest.mark.parametrize(
    ("batch_size", "count", "length", "expected"),
    [(1000, 300, 0, [256, 44]), (3, 7, 0, [3, 3, 1]), (1, 3, 0, [1, 1, 1]), (1000, 3, 400_000, [2, 1])],
)
@pytest.mark.parametrize("kind", ["async"])
async def test_the_limits_of_a_request(connect, proxy, queue, batch_size, count, length, expected):
    client = connect(proxy.url, timeout=PATIENCE, batch_size=batch_size)
    await asyncio.gather(*(client.push_later(queue, "x" * length, delay=600, debounce="d") for _ in range(count + 1)))
    assert sizes(proxy) == [1, *expected]


async def test_a_lone_call_starts_no_thread(url, queue, monkeypatch):
    def call():
        with Client(url) as client, monkeypatch.context() as patch:
            patch.setattr(threading, "Thread", None)
            return client.kv.incr(queue, "n", ttl=600)

    assert await in_thread(call) == 1


async def test_the_calls_for_one_key_keep_their_order(connect, proxy, queue):
    client = connect(proxy.url, timeout=PATIENCE)
    gate, first = await hold(proxy, client.kv.put(queue, "k", "first", ttl=600))
    (writes := client.transaction()).push(queue, 0)
    writes.put(queue, "k", 2, ttl=600)
    calls = [client.commit(writes) if n == 2 else client.kv.put(queue, "k", n, ttl=600) for n in (1, 2, 3, 4)]
    tasks = [await start(client, call) for call in calls]
    await client.kv.put(queue, "other", "passes", ttl=600)
    gate.open.set()
    await asyncio.gather(first, *tasks)
    assert values(proxy) == [["first"], ["passes"], [1], [2], [3, 4]]
    assert (await client.kv.get(queue, "k")).value == 4


async def test_calls_of_different_forms_keep_their_order(client, queue):
    (writes := client.transaction()).enqueue(JobKind("kind", dict, queue=queue), {})
    writes.put(queue, "k", 1, ttl=600)
    _, was_pending, _, _ = await asyncio.gather(
        client.push_later(queue, 1, delay=600, debounce="d", max_wait=700),
        client.timers.cancel(queue, "Default/debounce:d"),
        client.commit(writes),
        client.kv.put(queue, "k", 2, ttl=600),
    )
    assert was_pending and (await client.kv.get(queue, "k")).value == 2


async def test_a_guarded_commit_goes_alone(client, proxy, queue):
    lock = await client.locks.acquire(queue, ttl=600)
    (writes := client.transaction()).guard(lock)
    writes.incr(queue, "n", ttl=600)
    await asyncio.gather(*(client.commit(writes) for _ in range(4)))
    assert sizes(proxy) == [1] * 4


async def test_each_call_has_the_outcome_that_it_would_have_alone(connect, proxy, queue):
    client = connect(proxy.url, timeout=PATIENCE)
    failing = [
        lambda: client.kv.put(queue, "absent", 1, ttl=600, expect=7),
        lambda: client.kv.put("not a namespace", "k", 1, ttl=600),
    ]
    calls = [*(call() for call in failing), client.kv.incr(queue, "n", 2**62 + 1, ttl=600)]
    *errors, count = await together(client, proxy, queue, calls)
    assert (sizes(proxy), [type(it) for it in errors], count) == ([3], [Conflict, Invalid], 2**62 + 1)
    for call, shared in zip(failing, errors, strict=True):
        with pytest.raises(type(shared)) as alone:
            await call()
        assert (alone.value.args, vars(alone.value)) == (shared.args, vars(shared))


async def test_calls_take_effect_once_although_a_response_is_lost(connect, proxy, queue):
    client = connect(proxy.url, timeout=PATIENCE)
    proxy.once("transaction/batch", drop_response)
    counts = await together(client, proxy, queue, [client.kv.incr(queue, "n", ttl=600) for _ in range(5)])
    first, second = proxy.requests("transaction")
    assert counts == [1, 2, 3, 4, 5] and first.body == second.body
    assert (await client.kv.get(queue, "n")).value == 5


async def test_a_transient_status_is_repeated_ahead_of_later_calls(connect, proxy, queue):
    async def undecided(seen, forward):
        later.append(await start(client, client.kv.incr(queue, "a", 10, ttl=600)))
        outcomes = [{"status": 503, "body": {"error": "no leader"}}, (await forward()).json()[1]]
        return httpx.Response(200, text=json.dumps(outcomes))

    client, later = connect(proxy.url, timeout=PATIENCE), []
    proxy.once("transaction/batch", undecided)
    assert await together(client, proxy, queue, [client.kv.incr(queue, key, ttl=600) for key in "ab"]) == [1, 1]
    assert await later[0] == 11 and sizes(proxy) == [2, 1, 1] and proxy.seen[1].body in proxy.seen[0].body


@pytest.mark.parametrize("status", [400, 403, 404, 413])
async def test_calls_go_alone_and_in_order_after_a_refusal_of_their_request(connect, proxy, queue, status):
    client = connect(proxy.url, timeout=PATIENCE)
    forbid = answer(403, {"error": "no"})
    proxy.hook = lambda seen, forward: forbid(seen, forward) if b'"value":"b"' in seen.body else forward()
    proxy.once("transaction/batch", answer(status, {"error": "no"}))
    outcomes = await together(client, proxy, queue, [client.kv.put(queue, "k", it, ttl=600) for it in "abc"])
    assert [type(it) for it in outcomes] == [int, Forbidden, int]
    assert values(proxy) == [["a", "b", "c"], ["a"], ["b"], ["c"]]


async def test_a_cancelled_call_is_withdrawn_or_uncertain_and_ends_no_neighbour(client, proxy, queue):
    gate, first = await hold(proxy, client.kv.put(queue, "k", "first", ttl=600))
    unsent, neighbour, last = [await start(client, client.kv.put(queue, "k", it, ttl=600)) for it in "abc"]
    unsent.cancel()
    await asyncio.wait([unsent])
    proxy.once("transaction/batch", shared := Gate())
    gate.open.set()
    await shared.reached.wait()
    last.cancel()
    await asyncio.wait([last])
    shared.open.set()
    await asyncio.gather(first, neighbour)
    assert values(proxy) == [["first"], ["b", "c"]]


async def test_an_expired_call_is_withdrawn_or_uncertain_and_ends_no_neighbour(
    connect, proxy, queue, clock, monkeypatch
):
    async def expiry(task):
        """The caller would otherwise notice the clock only at the end of its wait."""
        while not task.done():
            for call in list(commits_of(client)._callers):
                call.wakeup.set()
            await asyncio.wait([task], timeout=0.01)
        return type(task.exception()), task.exception().may_have_taken_effect

    monkeypatch.setattr(_commits, "monotonic", clock)
    client, tasks = connect(proxy.url, timeout=PATIENCE, deadline=1000), []
    gate, first = await hold(proxy, client.kv.put(queue, "k", "first", ttl=600))
    for value in "abc":
        tasks.append(await start(client, client.kv.put(queue, "k", value, ttl=600)))
        clock.advance(400)
    assert await expiry(tasks[0]) == (Unavailable, False)
    proxy.once("transaction/batch", shared := Gate())
    gate.open.set()
    await shared.reached.wait()
    clock.advance(400)
    assert await expiry(tasks[1]) == (Unavailable, True)
    shared.open.set()
    await asyncio.gather(first, tasks[2])
    assert values(proxy) == [["first"], ["b", "c"]]


@pytest.mark.parametrize("kind", ["sync"])
async def test_an_interrupted_thread_blocks_no_other_call(connect, proxy, queue, monkeypatch):
    class Interrupt(BaseException):
        """As from a signal handler."""

    def interrupt(call):
        monkeypatch.undo()
        raise Interrupt

    client = connect(proxy.url, timeout=PATIENCE)
    gate, first = await hold(proxy, client.kv.incr(queue, "n", ttl=600))
    second = await start(client, client.kv.incr(queue, "n", ttl=600))
    monkeypatch.setattr(commits_of(client)._order, "end", interrupt)
    gate.open.set()
    with pytest.raises(Interrupt):
        await first
    assert await second == 2


async def test_closing_lets_waiting_calls_be_sent(connect, proxy, queue):
    client = connect(proxy.url, timeout=PATIENCE)
    gate, first = await hold(proxy, client.kv.incr(queue, "n", ttl=600))
    second = await start(client, client.kv.incr(queue, "n", ttl=600))
    closing = asyncio.create_task(client.close())
    await until(lambda: (client.inner._cores if hasattr(client, "inner") else client._loops)._is_closed)
    gate.open.set()
    assert await asyncio.gather(first, second, closing) == [1, 2, None]

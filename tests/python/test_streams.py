"""Stream processors on the published client: windows, gates, resets, and runners that come and go."""

import asyncio
import os
import time
import types
import uuid

import pytest
from queen.streams import Stream
from queen.streams.runtime.cycle import StreamsCycleFailed
from queen.streams.runtime.register import StreamsConfigHashMismatch

URL = os.environ["QUEEN_SERVER_URL"]
WINDOW_MS = 10_000
LIMIT_S = 60


def names():
    """A query, its source and its sink, of this test alone."""
    tag = uuid.uuid4().hex[:12]
    return f"query-{tag}", f"in-{tag}", f"out-{tag}"


async def until(holds, what):
    """Waits until `holds` returns something true, and returns that."""
    for _ in range(LIMIT_S * 20):
        found = await holds()
        if found:
            return found
        await asyncio.sleep(0.05)
    raise AssertionError(f"not within {LIMIT_S} s: {what}")


async def drain(client, queue, seen):
    """Adds what the queue holds to `seen`, and acknowledges it."""
    messages = await client.queue(queue).batch(100).partitions(10).wait(False).pop()
    for message in messages:
        seen.append(message)
        await client.ack(message)
    return seen


def windows(client, source, sink):
    """Counts by event time, ten seconds a window."""
    return (
        Stream.from_(client.queue(source))
        .window_tumbling(seconds=WINDOW_MS // 1000, event_time=lambda message: message["data"]["at"], idle_flush_ms=100)
        .reduce(lambda sum, value: sum + value["n"], 0)
        .map(lambda sum: {"sum": sum})
        .to(client.queue(sink))
    )


async def test_every_window_is_counted_once_over_restarts_of_the_runner(client):
    query, source, sink = names()
    window_count, per_window, seen = 12, 25, []
    # A runner that stops may leave a lease behind.
    await client.queue(source).config({"leaseTime": 10}).create()
    runner = await windows(client, source, sink).run(query, URL, batch_size=20, max_wait_millis=50, subscription_mode="all")
    for window in range(window_count + 1):
        for lane in ("a", "b"):
            at = window * WINDOW_MS
            items = [{"data": {"at": at + i, "n": 1}} for i in range(per_window)]
            await client.queue(source).partition(lane).push(items)
        if window % 4 == 3:
            # In the middle of its work, as often as not.
            await runner.stop()
            runner = await windows(client, source, sink).run(query, URL, batch_size=20, max_wait_millis=50, subscription_mode="all")

    async def all_there():
        return len(await drain(client, sink, seen)) >= 2 * window_count

    await until(all_there, f"{2 * window_count} windows, {len(seen)} came")
    await runner.stop()
    await drain(client, sink, seen)
    # The last window of each lane is open: nothing came behind it.
    assert [message["data"] for message in seen] == [{"sum": per_window}] * (2 * window_count)
    assert runner.metrics()["errorsTotal"] == 0, runner.metrics()


async def test_a_quiet_window_is_flushed_once(client):
    query, source, sink = names()
    stream = (
        Stream.from_(client.queue(source))
        .window_tumbling(seconds=1, idle_flush_ms=50)
        .reduce(lambda sum, value: sum + value["n"], 0)
        .map(lambda sum: {"sum": sum})
        .to(client.queue(sink))
    )
    runner = await stream.run(query, URL, max_wait_millis=50, subscription_mode="all")
    await client.queue(source).push([{"data": {"n": n}} for n in (1, 2, 3)])
    seen = []

    async def summed():
        return sum(message["data"]["sum"] for message in await drain(client, sink, seen)) >= 6

    await until(summed, "the window's sum")
    await runner.stop()
    await drain(client, sink, seen)
    assert sum(message["data"]["sum"] for message in seen) == 6


async def stepped(stream, query):
    """A runner whose pops and flushes the test makes itself. Its loop is cancelled before it first runs."""
    runner = await stream.run(query, URL, batch_size=1, max_partitions=1, subscription_mode="all")
    runner._loop_task.cancel()
    return runner


async def process_next(runner, client, source, partition):
    """One leased cycle, for the next message of a partition. Returns the partition's ID."""
    queue = client.queue(source).partition(partition).group(runner.consumer_group)
    (group,) = runner._group_by_partition(await queue.subscription_mode("all").batch(1).wait(False).pop())
    await runner._process_partition_cycle(group)
    return group["partitionId"]


@pytest.mark.parametrize("window", ["tumbling", "session"])
async def test_a_flush_is_refused_if_another_runner_has_counted_since_its_read(client, window, monkeypatch):
    query, source, sink = names()
    interleaved, clock = [], types.SimpleNamespace(time=lambda: 0)
    monkeypatch.setattr("queen.streams.runtime.runner._time", clock)

    async def emit(total, _context):
        """A flush calls this between its read and its cycle."""
        if not interleaved:
            interleaved.append(total)
            # No leased cycle closes a window.
            clock.time = lambda: 0
            await process_next(second, client, source, "a")
            # The flushing runner's own loop goes on too, and reads a newer state.
            for _ in range(2):
                await process_next(first, client, source, "b")
        return {"sum": total}

    def counts():
        stream = Stream.from_(client.queue(source))
        if window == "tumbling":
            stream = stream.window_tumbling(seconds=1, idle_flush_ms=0)
        else:
            stream = stream.window_session(gap=1, idle_flush_ms=0)
        return stream.reduce(lambda total, value: total + value["n"], 0).map(emit).to(client.queue(sink))

    # The messages of one push have the same time, so they are in one window.
    for partition in ("a", "b"):
        await client.queue(source).partition(partition).push([{"data": {"n": 1}}, {"data": {"n": 10}}])
    first, second = await stepped(counts(), query), await stepped(counts(), query)
    partition_id = await process_next(first, client, source, "a")
    refusals = []
    for _ in range(3):
        clock.time = lambda: time.time() + 3600
        try:
            await first._flush_partition(partition_id, "a")
        except StreamsCycleFailed as error:
            refusals.append(error.body["reason"])
    await first.stop()
    await second.stop()
    assert [message["data"] for message in await drain(client, sink, [])] == [{"sum": 11}]
    assert (interleaved, refusals) == ([1], ["rejected_ack"])


async def test_what_a_gate_refuses_comes_back_in_order(client):
    query, source, sink = names()
    await client.queue(source).config({"leaseTime": 1}).create()
    count = 40
    await client.queue(source).push([{"data": {"n": n}} for n in range(count)])

    refused = []

    def gate(value, context):
        """Seven at a time."""
        taken = context.state.get("taken", 0)
        context.state["taken"] = (taken + 1) % 8
        if taken == 7:
            refused.append(value["n"])
        return taken < 7

    stream = Stream.from_(client.queue(source)).gate(gate).to(client.queue(sink))
    runner = await stream.run(query, URL, batch_size=count, max_wait_millis=50, subscription_mode="all")
    seen = []

    async def all_there():
        return len(await drain(client, sink, seen)) >= count

    await until(all_there, "all that was pushed")
    await runner.stop()
    assert [message["data"]["n"] for message in seen] == list(range(count))
    assert refused == list(range(7, count, 7))


async def test_another_stream_under_the_same_name_is_refused_until_it_is_reset(client):
    query, source, sink = names()
    runner = await windows(client, source, sink).run(query, URL, max_wait_millis=50, subscription_mode="all")
    await client.queue(source).push([{"data": {"at": 5, "n": 1}}])

    async def counted():
        return runner.metrics()["messagesTotal"] == 1

    await until(counted, "the first message")
    await runner.stop()
    other = (
        Stream.from_(client.queue(source))
        .window_tumbling(seconds=20, event_time=lambda message: message["data"]["at"], idle_flush_ms=100)
        .reduce(lambda sum, value: sum + value["n"], 0)
        .map(lambda sum: {"sum": sum})
        .to(client.queue(sink))
    )
    with pytest.raises(StreamsConfigHashMismatch):
        await other.run(query, URL)
    runner = await other.run(query, URL, reset=True, max_wait_millis=50, subscription_mode="all")
    await client.queue(source).push([{"data": {"at": 6, "n": 10}}, {"data": {"at": 50_000, "n": 0}}])
    seen = []

    async def one():
        return await drain(client, sink, seen)

    await until(one, "the window of the new stream")
    await runner.stop()
    # What was counted before the reset is forgotten.
    assert [message["data"] for message in seen] == [{"sum": 10}]

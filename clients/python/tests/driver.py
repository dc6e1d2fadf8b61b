"""The scenario driver of docs/internals/client-libraries.md. Usage: driver.py async|sync OPTIONS"""

import asyncio
import json
import os
import statistics
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import queen_client as queen

MODE, OPTIONS = sys.argv[1], json.loads(sys.argv[2])
QUEUE = OPTIONS["queue"]
PAYLOAD = "x" * 254
TYPES = {
    queen.Unauthorized: "unauthorized",
    queen.Forbidden: "forbidden",
    queen.Invalid: "invalid",
    queen.Unavailable: "unavailable",
}
OUTPUT = threading.Lock()


def emit(event, **fields):
    with OUTPUT:
        print(json.dumps({"event": event, "at": time.time_ns() // 1_000_000, **fields}), flush=True)


def connect(kind):
    token = Path(OPTIONS["tokenFile"]).read_text if OPTIONS.get("tokenFile") else None
    return kind(OPTIONS["urls"], token, **({} if OPTIONS.get("batching", True) else {"batch_size": 1}))


def make_worker(client, handler):
    if not OPTIONS.get("concurrency"):
        return None
    names = {"concurrency": "concurrency", "prefetch": "prefetch", "lease": "leaseSeconds"}
    options = {ours: OPTIONS[theirs] for ours, theirs in names.items() if OPTIONS.get(theirs)}
    return client.worker(QUEUE, "workers", handler, **options)


def worker_ended(future):
    if error := future.exception():
        emit("workerError", type=TYPES.get(type(error), "other"), error=repr(error))
        os._exit(1)


def report(command, future):
    is_push = command["op"] == "push"
    n = command["data"]["n"] if is_push else command["n"]
    if error := future.exception():
        emit("pushFailed" if is_push else "incrFailed", n=n, type=TYPES.get(type(error), "other"), error=repr(error))
    elif is_push:
        emit("pushed", n=n, offset=future.result().offset)
    else:
        emit("incremented", n=n)


def push_arguments(command):
    return {"queue": command.get("queue", QUEUE), "data": command["data"], "partition": command["partition"]}


def report_bench(started, latencies):
    seconds = time.monotonic() - started
    emit("bench", calls=len(latencies), seconds=seconds, p50Ms=statistics.median(latencies) * 1000)


def begin(job):
    """Returns how long the handler waits."""
    emit("start", n=job.data["n"], partition=job.partition, attempt=job.attempt)
    return job.data.get("sleepMs", 0) / 1000 if job.attempt == 1 else 0


def end(job):
    emit("end", n=job.data["n"], partition=job.partition, cancelled=job.cancelled.is_set())
    job.raise_if_cancelled()
    match job.data.get("do"):
        case "fail" if job.attempt == 1:
            raise RuntimeError("asked to fail")
        case "retry" if job.attempt == 1:
            raise queen.Retry(0.2)
        case "dead":
            raise queen.DeadLetter("asked for a dead letter")
        case "commit":
            job.push(f"{QUEUE}-out", {"n": job.data["n"]}, partition=job.partition)
            job.incr("scenarios", f"{QUEUE}-commits", ttl=None)


async def run_async():
    async def handle(job):
        try:
            await asyncio.sleep(begin(job))
        finally:
            end(job)

    async def call(partition, until, latencies):
        while (start := time.monotonic()) < until:
            await client.push(QUEUE, PAYLOAD, partition=partition)
            latencies.append(time.monotonic() - start)

    async with connect(queen.AsyncClient) as client:
        if worker := make_worker(client, handle):
            running = asyncio.create_task(worker.run())
            running.add_done_callback(worker_ended)
        calls = []
        while line := await asyncio.to_thread(sys.stdin.readline):
            command = json.loads(line)
            if command["op"] == "bench":
                started, latencies = time.monotonic(), []
                until = started + command["seconds"]
                await asyncio.gather(*(call(f"p{i}", until, latencies) for i in range(command["callers"])))
                report_bench(started, latencies)
                continue
            if command["op"] == "push":
                calls.append(asyncio.create_task(client.push(**push_arguments(command))))
            else:
                calls.append(asyncio.create_task(client.kv.incr("scenarios", command["key"], ttl=None)))
            calls[-1].add_done_callback(partial(report, command))
        await asyncio.gather(*calls, return_exceptions=True)
        if worker:
            worker.stop()
            await asyncio.wait([running])


def run_sync():
    def handle(job):
        job.cancelled.wait(begin(job))
        end(job)

    def call(partition, until, latencies):
        while (start := time.monotonic()) < until:
            client.push(QUEUE, PAYLOAD, partition=partition)
            latencies.append(time.monotonic() - start)

    with connect(queen.Client) as client, ThreadPoolExecutor(512) as threads:
        if worker := make_worker(client, handle):
            threads.submit(worker.run).add_done_callback(worker_ended)
        calls = []
        for line in sys.stdin:
            command = json.loads(line)
            if command["op"] == "bench":
                started, latencies = time.monotonic(), []
                until = started + command["seconds"]
                for caller in [threads.submit(call, f"p{i}", until, latencies) for i in range(command["callers"])]:
                    caller.result()
                report_bench(started, latencies)
                continue
            if command["op"] == "incr":
                calls.append(threads.submit(client.kv.incr, "scenarios", command["key"], ttl=None))
            else:
                try:
                    calls.append(client.submit(**push_arguments(command)))
                except queen.Invalid:
                    emit("pushFailed", n=command["data"]["n"], type="invalid")
                    continue
            calls[-1].add_done_callback(partial(report, command))
        for future in calls:
            future.exception()
        if worker:
            worker.stop()


if MODE == "async":
    asyncio.run(run_async())
else:
    run_sync()

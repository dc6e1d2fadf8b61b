"""The driver for the conformance suite; see docs/internals/library-suite.md. Usage: driver.py async|sync OPTIONS"""

import asyncio
import contextlib
import dataclasses
import json
import os
import ssl
import statistics
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import queen_client as queen
from queen_client._key_order import KeyOrder
from queen_client._pushes import Pushes

IS_ASYNC, OPTIONS = sys.argv[1] == "async", json.loads(sys.argv[2])
QUEUE, GROUP, NAMESPACE = OPTIONS["queue"], OPTIONS.get("group", "workers"), "scenarios"
STEP = 0.005
TYPES = {
    queen.Unauthorized: "unauthorized",
    queen.Forbidden: "forbidden",
    queen.Invalid: "invalid",
    queen.NotFound: "notFound",
    queen.Conflict: "conflict",
    queen.Full: "full",
    queen.Unavailable: "unavailable",
    queen.JobFailed: "jobFailed",
    asyncio.CancelledError: "withdrawn",
}
CAUSES = {"time_limit": "timeLimit", "lease_lost": "leaseLost"}
OUTPUT = threading.Lock()
pushed, handles, locks, threads = {}, {}, [], ThreadPoolExecutor(512)
# Has `on_placed` while a thread makes a call whose order matters.
caller = threading.local()


def emit(event, **fields):
    with OUTPUT:
        print(json.dumps({"event": event, "at": time.time_ns() // 1_000_000, **fields}), flush=True)


def describe(error):
    names = {"code": "code", "uncertain": "may_have_taken_effect", "id": "transaction_id"}
    fields = {ours: getattr(error, theirs, None) for ours, theirs in names.items()}
    return {"type": TYPES.get(type(error), "other"), "message": str(error), **fields}


def given(source, **names):
    """The options that `source` has, under the library's names. Milliseconds become seconds."""
    found = {ours: (theirs, source[theirs]) for ours, theirs in names.items() if source.get(theirs) is not None}
    return {ours: value / 1000 if theirs.endswith("Ms") else value for ours, (theirs, value) in found.items()}


async def use(method, *arguments, **options):
    """Calls a method of either client."""
    if IS_ASYNC:
        return await method(*arguments, **options)
    return await asyncio.wrap_future(threads.submit(method, *arguments, **options))


async def use_in_order(is_placed, method, *arguments, **options):
    """Threads have no order, so this sets `is_placed` once the call has its place in the client."""

    def in_thread(on_placed):
        caller.on_placed = on_placed
        try:
            return method(*arguments, **options)
        finally:
            del caller.on_placed

    if IS_ASYNC:
        is_placed.set()
        return await method(*arguments, **options)
    return await use(in_thread, partial(asyncio.get_running_loop().call_soon_threadsafe, is_placed.set))


def report_place(owner, name):
    inner = getattr(owner, name)

    def reporting(*arguments):
        result = inner(*arguments)
        getattr(caller, "on_placed", lambda: None)()
        return result

    setattr(owner, name, reporting)


class Forgiving(queen.Middleware):
    @contextlib.contextmanager
    def push(self, message):
        message.headers["middleware"] = "yes"
        yield

    def handle(self, job):
        return contextlib.suppress(Exception)


def report_spans():
    from opentelemetry import trace
    from opentelemetry.sdk.trace import SpanProcessor, TracerProvider

    class Spans(SpanProcessor):
        def on_end(self, span):
            ids = {"span": str(span.context.span_id), "parent": span.parent and str(span.parent.span_id)}
            outcome = {"attempt": span.attributes.get("messaging.queen.attempt"), "isError": not span.status.is_ok}
            outcome["operation"] = span.attributes.get("messaging.operation.name")
            outcome["errorType"] = span.attributes.get("error.type")
            emit("span", name=span.name, kind=span.kind.name.lower(), **ids, **outcome)

    trace.set_tracer_provider(provider := TracerProvider())
    provider.add_span_processor(Spans())


def connect():
    options = given(OPTIONS, timeout="timeoutMs", deadline="deadlineMs", buffer_size="bufferSize")
    options |= {} if OPTIONS.get("batching", True) else {"batch_size": 1}
    options |= {"middleware": [Forgiving()]} if OPTIONS.get("middleware") else {}
    options |= {"tls": ssl.create_default_context(cafile=OPTIONS["caFile"])} if OPTIONS.get("caFile") else {}
    token = Path(OPTIONS["tokenFile"]).read_text if OPTIONS.get("tokenFile") else None
    return (queen.AsyncClient if IS_ASYNC else queen.Client)(OPTIONS["urls"], token, **options)


def add(job, write):
    key, ttl = write["key"], write.get("ttlSeconds")
    if write.get("guarded"):
        job.guard(locks[-1])
    match write["op"]:
        case "put":
            job.put(NAMESPACE, key, write["value"], ttl=ttl)
        case "incr":
            job.incr(NAMESPACE, key, write["delta"], ttl=ttl)
        case "push":
            job.push(f"{QUEUE}-out", write["value"], transaction_id=key)
        case "delete":
            job.delete(NAMESPACE, key)
        case "later":
            job.push_later(QUEUE, write["value"], delay=3600, debounce=key)
        case "enqueue":
            child = dataclasses.replace(kind("mail.send", partition=lambda _: "p"), queue=f"{QUEUE}-out")
            job.enqueue(child, {"n": write["value"]}, id=key)


def add_batches(job):
    for part in job.data.get("addParts", ()):
        job.add_part(kind("mail.send"), part["data"], id=part.get("id"))
    if opens := job.data.get("opens"):
        finishing, sending = batch_kinds(opens)
        with job.open_batch(finishing, opens["data"], **given(opens, id="id", deadline="deadlineMs")) as batch:
            for count, part in enumerate(opens["parts"], 1):
                batch.enqueue(sending, part["data"], id=part["id"])
                if opens.get("checkpoints"):
                    yield "checkpoint", (count,)


def origin(job):
    fields = {"enqueuedAt": int(job.enqueued_at.timestamp() * 1000)}
    if it := job.failure:
        fields["failure"] = dataclasses.asdict(it) | {"deadLetterId": it.dead_letter_id}
    if it := job.batch:
        fields["finished"] = counts_of(it) | {"reason": it.reason}
    return fields


def counts_of(batch):
    return {name: getattr(batch, name) for name in ("total", "pending", "completed", "failed", "cancelled")}


def write_late(job):
    try:
        job.incr(NAMESPACE, f"{QUEUE}-late", ttl=None)
    except queen.Invalid as error:
        print(error, file=sys.stderr)
    emit("lateWrite", n=job.data["n"])


def cancel_cause(job):
    return {"cause": CAUSES.get(job.cancel_cause, job.cancel_cause)} if job.cancel_cause else {}


def export(job):
    n, out, first = job.data["n"], f"{QUEUE}-out", (yield "last_checkpoint", ()) or 0
    for step in range(first, job.data["steps"]):
        job.push(out, {"n": n, "step": step}, partition=job.partition)
        yield "checkpoint", (step + 1,)
        emit("step", n=n, step=step)
        if first == 0 and step + 1 == job.data.get("pauseAt"):
            job.push(out, {"n": n, "step": -1}, partition=job.partition)
            emit("paused", n=n)
            while not job.cancelled.is_set():
                yield
            return


def steps(argument):
    """The handler. It yields None to wait for a moment, or the name and the arguments of a call of its job."""
    jobs = argument if isinstance(argument, list) else [argument]
    for job in jobs:
        data, n, is_first = job.data, job.data["n"], job.attempt == 1
        delivery = {"partition": job.partition, "attempt": job.attempt, "headers": job.headers, "kind": job.kind}
        emit("start", n=n, **delivery, **origin(job), batch=len(jobs))
        if "progress" in data:
            job.progress(data["progress"])
        if "steps" in data:
            yield from export(job)
        for write in data.get("writes", ()):
            add(job, write)
        yield from add_batches(job)
        while is_first and not os.path.exists(data.get("blockUntil") or "/"):
            time.sleep(STEP)
        end = time.monotonic() + data.get("sleepMs", 0) / 1000
        while is_first and (time.monotonic() < end or not os.path.exists(data.get("waitFor") or "/")):
            if job.cancelled.is_set() and not data.get("ignoreCancel"):
                break
            yield
        emit("end", n=n, partition=job.partition, cancelled=job.cancelled.is_set(), **cancel_cause(job))
        if job.cancelled.is_set() and (len(jobs) > 1 or data.get("do") == "return"):
            return
        job.raise_if_cancelled()
        match data.get("do"):
            case "fail" if is_first:
                raise RuntimeError("asked to fail")
            case "panic" if is_first:
                raise BaseException("asked to panic")
            case "retry" if is_first:
                raise queen.Retry(0.2)
            case "busy":
                raise queen.Retry(0) from RuntimeError("the bank is busy")
            case "postpone":
                cause = RuntimeError(data["cause"]) if "cause" in data else None
                raise queen.Retry(600, whole_key=data.get("wholeKey", False)) from cause
            case "dead":
                raise queen.DeadLetter("asked for a dead letter")
            case "overruled":
                raise queen.DeadLetter("asked for a dead letter") from queen.Retry(0)
            case "commit":
                job.push(f"{QUEUE}-out", {"n": n}, partition=job.partition)
                job.incr(NAMESPACE, f"{QUEUE}-commits", ttl=None)
            case "late":
                threading.Timer(0.2, write_late, [job]).start()


def lock_seconds(argument):
    return None if isinstance(argument, list) or argument.attempt > 1 else argument.data.get("lockSeconds")


def order(argument, field):
    return None if isinstance(argument, list) else argument.data.get(field)


def result_of(argument):
    return order(argument, "n") if (length := order(argument, "resultBytes")) is None else "x" * length


def hold(job, field):
    emit("locked", n=job.data["n"])
    while not os.path.exists(job.data[field]):
        time.sleep(STEP)


def handle_in_thread(client, argument):
    if kind := order(argument, "trace"):
        client.trace(argument, kind, argument.data["n"], names=[QUEUE])
    for name in order(argument, "locks") or ():
        with client.locks.acquire(name, ttl=6, wait=600, renew=True) as lock:
            argument.guard(lock)
        hold(argument, "lockedUntil")
    with contextlib.ExitStack() as stack:
        if ttl := lock_seconds(argument):
            argument.guard(stack.enter_context(client.locks.acquire(QUEUE, ttl=ttl, renew=True)))
        try:
            work, answer = steps(argument), None
            with contextlib.suppress(StopIteration):
                while True:
                    wanted = work.send(answer)
                    answer = getattr(argument, wanted[0])(*wanted[1]) if wanted else time.sleep(STEP)
        finally:
            if order(argument, "cleanupUntil") and argument.cancelled.is_set():
                with client.locks.acquire(QUEUE, ttl=12, renew=True):
                    hold(argument, "cleanupUntil")
    return result_of(argument)


async def handle_in_task(client, argument):
    if kind := order(argument, "trace"):
        await client.trace(argument, kind, argument.data["n"], names=[QUEUE])
    for name in order(argument, "locks") or ():
        async with await client.locks.acquire(name, ttl=6, wait=600, renew=True) as lock:
            argument.guard(lock)
        await asyncio.to_thread(hold, argument, "lockedUntil")
    async with contextlib.AsyncExitStack() as stack:
        if ttl := lock_seconds(argument):
            argument.guard(await stack.enter_async_context(await client.locks.acquire(QUEUE, ttl=ttl, renew=True)))
        try:
            work, answer = steps(argument), None
            with contextlib.suppress(StopIteration):
                while True:
                    if wanted := work.send(answer):
                        answer = await getattr(argument, f"{wanted[0]}_async")(*wanted[1])
                        continue
                    answer = None
                    with contextlib.suppress(asyncio.CancelledError):
                        await asyncio.sleep(STEP)
        finally:
            if order(argument, "cleanupUntil") and argument.cancelled.is_set():
                async with await client.locks.acquire(QUEUE, ttl=12, renew=True):
                    await asyncio.to_thread(hold, argument, "cleanupUntil")
    return result_of(argument)


def kind(name, **settings):
    # A handle awaits only the result of a kind that stores it, so a driver without workers always names a TTL.
    ttl = OPTIONS.get("resultTtlSeconds") or (None if OPTIONS["concurrency"] else 600)
    return queen.JobKind(name, object, queue=QUEUE, group=GROUP, result_ttl=ttl, **settings)


def kind_of(command):
    names = given(command, key="key", partition="partition", unique="unique", debounce="debounce")
    times = {"delay": 3600} | given(command, delay="debounceMs", max_wait="maxWaitMs") if "debounce" in names else {}
    options = given(command, priority="priority", expiry="expiryMs")
    options |= {"on_failure": kind(command["onFailure"])} if command.get("onFailure") else {}
    return kind(command["kind"], **{field: lambda _, it=it: it for field, it in names.items()}, **times, **options)


def batch_kinds(batch):
    return [kind_of({"kind": name, "key": batch.get("key")}) for name in ("mail.done", "mail.send")]


def make_workers(client):
    options = given(OPTIONS, concurrency="concurrency", prefetch="prefetch", lease="leaseSeconds", where="where")
    options |= given(OPTIONS, time_limit="timeLimitMs", result_ttl="resultTtlSeconds")
    options |= given(OPTIONS, poll_timeout="pollMs", stop_timeout="stopTimeoutMs")
    options |= {"start": "earliest"} if OPTIONS.get("namesStart") else {}
    make = client.batch_worker if OPTIONS.get("style") == "batch" else client.worker
    handler = partial(handle_in_task if IS_ASYNC else handle_in_thread, client)
    options["pipeline_acks"] = OPTIONS.get("style") == "pipelined"
    if OPTIONS.get("kinds"):
        limits = {name: limit / 1000 for name, limit in (OPTIONS.get("kindTimeLimitsMs") or {}).items()}
        kinds = [kind(name, time_limit=limits.get(name)) for name in OPTIONS["kinds"]]
        handlers = [it.handle(lambda _, job: handler(job)) for it in kinds]
        options.pop("result_ttl", None)
        return [client.worker_for(handlers, skip=OPTIONS.get("skipKinds") or (), **options)]
    return [make(queue, GROUP, handler, **options) for queue in (QUEUE, *(OPTIONS.get("moreQueues") or ()))]


def worker_ended(task):
    if error := task.exception():
        emit("workerError", **describe(error))
        os._exit(1)


def message(command, method, **more):
    options = given(command, partition="partition", spread="spread", transaction_id="id", debounce="debounce")
    options |= given(command, key="key", partitions="partitions")
    data = "x" * command["padBytes"] if "padBytes" in command else command["data"]
    return use(method, command.get("queue", QUEUE), data, **options, **more)


async def push(client, command, is_buffered):
    if command.get("alone"):
        pending = asyncio.ensure_future(message(command, client.push))
    else:
        pending = asyncio.wrap_future(await message(command, client.submit))
    is_buffered.set()
    if "withdrawMs" in command:
        asyncio.get_running_loop().call_later(command["withdrawMs"] / 1000, pending.cancel)
    it = pushed[command["n"]] = await pending
    return {"offset": it.offset, "id": it.transaction_id, "messageId": it.message_id, "duplicate": it.duplicate}


async def enqueue(client, command, is_buffered):
    job, options = (kind_of(command), command["data"]), given(command, id="id", delay="delayMs")
    if command.get("alone"):
        is_buffered.set()
    if command.get("inTransaction"):
        (writes := client.transaction()).enqueue(*job, **options)
        [handle] = await use_in_order(is_buffered, client.commit, writes)
    else:
        handle = await use_in_order(is_buffered, client.enqueue, *job, **options)
    handles[command["n"]] = handle
    return {"partition": handle.partition, "id": handle.id, "duplicate": handle.duplicate}


async def schedule_job(client, command, is_buffered):
    job, when = (kind_of(command), command["data"]), {"name": command["name"], "cron": "0 0 1 1 *"}
    return {"key": await use_in_order(is_buffered, client.schedule, *job, **when)}


def watch_lock(lock):
    while not lock.is_lost:
        time.sleep(0.02)
    emit("lockLost")


def group_summary(it):
    blocker = it.blocked_by and it.blocked_by.transaction_id
    return [it.name, it.state, it.failures, it.last_error and it.last_error.error, it.retry_limit, blocker]


def summary(job):
    groups = [group_summary(it) for it in job.groups]
    timeline = [[it.type, it.group, it.error, it.data] for it in job.timeline]
    return {"partition": job.partition, "status": job.status, "groups": groups, "timeline": timeline}


async def list_letters(client, replays, key, fresh):
    letters, ids = client.dead_letters.iterate(QUEUE, group=GROUP, key=key), []
    while letter := await use(anext if IS_ASYNC else next, letters, None):
        ids.append(letter.transaction_id)
        if replays:
            await use(client.dead_letters.replay, letter.id, fresh=fresh)
    return ids


async def repair(client, command):
    letters, count = client.dead_letters.iterate(QUEUE, group=GROUP, error=command["error"]), 0
    while letter := await use(anext if IS_ASYNC else next, letters, None):
        await use(client.dead_letters.replay, letter.id, payload=command["data"], fresh=command.get("fresh", False))
        count += 1
    return count


def job_of(client, command):
    if "of" in command:
        return handles[command["of"]]
    return client.job(kind(command.get("kind", "mail.send")), command["id"], key=command.get("key"))


async def fill_batch(client, command):
    finishing, sending = batch_kinds(command)
    batch = client.batch(finishing, command["data"], **given(command, id="id", deadline="deadlineMs"))

    def abort_if_asked():
        if command.get("abort"):
            raise RuntimeError("asked to abort")

    def in_thread():
        with batch:
            for part in command["parts"]:
                batch.enqueue(sending, part["data"], id=part["id"])
            abort_if_asked()

    async def in_task():
        async with batch:
            for part in command["parts"]:
                await batch.enqueue(sending, part["data"], id=part["id"])
            abort_if_asked()

    await use(in_task if IS_ASYNC else in_thread)
    return {"duplicate": batch.duplicate}


async def call_batch(client, command):
    batch = client.batch_of(kind("mail.done"), command["id"], key=command.get("key"))
    match command["op"]:
        case "batchCounts":
            return counts_of(await use(batch.counts))
        case "batchCancel":
            await use(batch.cancel)
        case "batchReplay":
            return {"count": await use(batch.replay)}
        case "batchLetters":
            letters = [it async for it in batch.dead_letters()] if IS_ASYNC else await use(list, batch.dead_letters())
            return {"ids": [it.transaction_id for it in letters]}
    return {}


async def call(client, command):
    fresh = command.get("fresh", False)
    match command["op"]:
        case "batch":
            return await fill_batch(client, command)
        case "batchCounts" | "batchCancel" | "batchLetters" | "batchReplay":
            return await call_batch(client, command)
        case "jobState":
            return {"state": await use(job_of(client, command).state)}
        case "jobResult":
            return {"value": await use(job_of(client, command).result)}
        case "jobCancel":
            await use(job_of(client, command).cancel)
        case "repair":
            return {"count": await repair(client, command)}
        case "find":
            jobs = await use(client.find_job, QUEUE, command["id"], partition=command.get("partition"))
            return {"jobs": [summary(job) for job in jobs]}
        case "letters":
            return {"ids": await list_letters(client, command.get("replay"), command.get("key"), fresh)}
        case "replayAll":
            replay_all = client.dead_letters.replay_all
            return {"count": await use(replay_all, QUEUE, group=GROUP, key=command.get("key"), fresh=fresh)}
        case "later":
            return {"key": await message(command, client.push_later, delay=3600)}
        case "schedule":
            await use(client.timers.schedule, QUEUE, command["key"], command["data"], cron="0 0 1 1 *")
        case "runTimer":
            return {"status": "absent" if await use(client.timers.run, QUEUE, command["key"]) is None else "due"}
        case "cancel":
            return {"heldBy": (await use(client.cancel, QUEUE, command["partition"], command["id"])).held_by}
        case "result":
            awaited = dataclasses.replace(pushed[command["of"]], **given(command, message_id="messageId"))
            return {"value": await use(client.result, awaited, GROUP)}
        case "configure":
            await use(client.configure, QUEUE, command["options"])
        case "configureKeys":
            names = {"maxInFlight": "max_in_flight", "ratePerSecond": "rate_per_second", "maxBacklog": "max_backlog"}
            settings = {names.get(field, field): value for field, value in command["settings"].items()}
            await use(client.configure_keys, QUEUE, **settings)
        case "limitKey":
            names = {"max_in_flight": "maxInFlight", "rate_per_second": "ratePerSecond", "max_backlog": "maxBacklog"}
            limits = {ours: command[theirs] for ours, theirs in names.items() if theirs in command}
            await use(client.limit_key, QUEUE, command["key"], **limits)
        case "unlimitKey" | "pauseKey" | "resumeKey":
            await use(getattr(client, command["op"].replace("Key", "_key")), QUEUE, command["key"])
        case "purgeKey":
            purged = await use(client.purge_key, QUEUE, command["key"], timers=command.get("timers", False))
            return {"messages": purged.messages, "timers": purged.timers, "timersLeft": purged.timers_left}
        case "keyBacklog":
            found = await use(client.key_backlog, QUEUE, command["key"])
            usage = {"workerShare": found.worker_share, "jobSeconds": found.job_seconds}
            return {"backlog": found.backlog, "paused": found.paused, "maxInFlight": found.max_in_flight} | usage
        case "incr":
            add(writes := client.transaction(), command | {"delta": 1})
            await use(client.commit, writes)
        case "lock" if "withdrawMs" in command:
            acquire = partial(client.locks.acquire, QUEUE, ttl=command["ttlSeconds"], renew=True)
            # A thread's call cannot be cancelled.
            pending = acquire() if IS_ASYNC else use(lambda: acquire().release())
            await asyncio.wait_for(pending, command["withdrawMs"] / 1000)
        case "lock":
            locks.append(await use(client.locks.acquire, QUEUE, ttl=command["ttlSeconds"], renew=True))
            threading.Thread(target=watch_lock, args=[locks[-1]], daemon=True).start()
        case "unlock":
            await use(locks[-1].release)
    return {}


async def report(command, work, is_buffered):
    try:
        emit("done", op=command["op"], n=command["n"], **await work)
    except (Exception, asyncio.CancelledError) as error:
        emit("failed", op=command["op"], n=command["n"], **describe(error))
    is_buffered.set()


async def bench(client, command):
    started, latencies, payload = time.monotonic(), [], "x" * 254

    async def in_task(partition):
        while (start := time.monotonic()) < started + command["seconds"]:
            await client.push(QUEUE, payload, partition=partition)
            latencies.append(time.monotonic() - start)

    def in_thread(partition):
        while (start := time.monotonic()) < started + command["seconds"]:
            client.push(QUEUE, payload, partition=partition)
            latencies.append(time.monotonic() - start)

    await asyncio.gather(*(use(in_task if IS_ASYNC else in_thread, f"p{i}") for i in range(command["callers"])))
    emit("bench", calls=len(latencies), seconds=time.monotonic() - started, p50Ms=statistics.median(latencies) * 1000)


async def main():
    client, lines, calls, pushes = connect(), asyncio.Queue(), [], []
    workers = make_workers(client) if OPTIONS["concurrency"] else []
    running = [asyncio.create_task(use(worker.run)) for worker in workers]
    for task in running:
        task.add_done_callback(worker_ended)

    def read(add):
        for line in sys.stdin:
            add(json.loads(line))
        add(None)

    add_line = partial(asyncio.get_running_loop().call_soon_threadsafe, lines.put_nowait)
    threading.Thread(target=read, args=[add_line], daemon=True).start()
    while command := await lines.get():
        is_buffered = asyncio.Event()
        if command["op"] == "bench":
            await bench(client, command)
        elif command.get("unread"):
            await message(command, client.submit)
        elif command["op"] == "push":
            pushes.append(asyncio.create_task(report(command, push(client, command, is_buffered), is_buffered)))
            await is_buffered.wait()
        elif start := {"enqueue": enqueue, "scheduleJob": schedule_job}.get(command["op"]):
            calls.append(asyncio.create_task(report(command, start(client, command, is_buffered), is_buffered)))
            await is_buffered.wait()
        elif not IS_ASYNC and command["op"] in ("later", "schedule", "runTimer"):
            # Threads have no order, so the next command waits until this call has its place.
            before = set(callers := client._cores.available().commits._callers)
            calls.append(asyncio.create_task(report(command, call(client, command), is_buffered)))
            while not is_buffered.is_set() and callers.copy() <= before:
                await asyncio.sleep(0.001)
        else:
            calls.append(asyncio.create_task(report(command, call(client, command), is_buffered)))
    await asyncio.gather(*calls)
    for worker in workers:
        worker.stop()
    emit("closing")
    if running:
        await asyncio.wait(running)
    emit("stopped")
    try:
        await use(client.close)
    except queen.QueenError as error:
        emit("unread", **describe(error))
    await asyncio.gather(*pushes)


if not IS_ASYNC:
    report_place(Pushes, "_enter")
    report_place(KeyOrder, "admit")
if OPTIONS.get("tracing"):
    report_spans()
asyncio.run(main())

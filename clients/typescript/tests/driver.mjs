// The driver for the conformance suite. Its protocol is in docs/internals/library-suite.md.

import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import * as queen from "queen-client";

const given = JSON.parse(process.argv[2]);
const { queue, group = "workers" } = given;
const [NAMESPACE, HOUR_MS, STEP_MS] = ["scenarios", 3_600_000, 5];
const TYPES = ["Unauthorized", "Forbidden", "Invalid", "NotFound", "Conflict", "Full", "Unavailable", "JobFailed"];
const pushed = new Map();
/** The handle of each enqueue, by the number of its command. */
const handles = new Map();
let lock;

function emit(event, fields) {
  process.stdout.write(`${JSON.stringify({ event, ...fields, at: Date.now() })}\n`);
}

function describe(error) {
  const name = TYPES.find((name) => error instanceof queen[`${name}Error`]) ?? (error.name === "TimeoutError" ? "Withdrawn" : "Other");
  const { code, message, mayHaveTakenEffect: uncertain, transactionId: id } = error;
  return { type: name[0].toLowerCase() + name.slice(1), code, message, uncertain, id };
}

if (given.tracing) {
  const { NodeTracerProvider } = await import("@opentelemetry/sdk-trace-node");
  const onEnd = (span) => {
    const ids = { span: span.spanContext().spanId, parent: span.parentSpanContext?.spanId };
    const kind = { 3: "producer", 4: "consumer" }[span.kind];
    const named = { operation: span.attributes["messaging.operation.name"], errorType: span.attributes["error.type"] };
    emit("span", { name: span.name, kind, attempt: span.attributes["messaging.queen.attempt"], isError: span.status.code === 2, ...ids, ...named });
  };
  new NodeTracerProvider({ spanProcessors: [{ onStart() {}, onEnd }] }).register();
}

const forgiving = {
  push: (message, next) => ((message.headers.middleware = "yes"), next()),
  handle: (_, next) => next().catch(console.error),
};
const client = new queen.Client(given.urls, {
  token: given.tokenFile ? () => readFile(given.tokenFile, "utf8") : undefined,
  attemptTimeoutMs: given.timeoutMs,
  timeoutMs: given.deadlineMs,
  tls: given.caFile ? { ca: await readFile(given.caFile) } : undefined,
  bufferSize: given.bufferSize,
  batchSize: given.batching === false ? 1 : undefined,
  middleware: given.middleware ? [forgiving] : [],
});

function keyOptions({ ttlSeconds, guarded }) {
  return { ...(ttlSeconds ? { ttlSeconds } : { forever: true }), guard: guarded ? lock : undefined };
}

const writes = {
  put: (job, write) => job.put(NAMESPACE, write.key, write.value, keyOptions(write)),
  incr: (job, write) => job.incr(NAMESPACE, write.key, write.delta, keyOptions(write)),
  push: (job, write) => job.push(`${queue}-out`, write.value, { transactionId: write.key }),
  enqueue: (job, write) => job.enqueue(define("mail.send", { queue: `${queue}-out`, partition: () => "p" }), { n: write.value }, { id: write.key }),
  delete: (job, write) => job.delete(NAMESPACE, write.key),
  later: (job, write) => job.pushLater(queue, write.value, { delayMs: HOUR_MS, debounce: write.key }),
};

async function wait({ data: { sleepMs = 0, waitFor, ignoreCancel, blockUntil }, signal }) {
  while (!existsSync(blockUntil ?? "/")) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, STEP_MS);
  const end = performance.now() + sleepMs;
  while ((performance.now() < end || !existsSync(waitFor ?? "/")) && (ignoreCancel || !signal.aborted)) await sleep(STEP_MS);
}

function act(job) {
  const { data, partition, attempt } = job;
  if (attempt === 1 && data.do === "fail") throw new Error("asked to fail");
  if (attempt === 1 && data.do === "panic") throw undefined;
  if (attempt === 1 && data.do === "retry") throw new queen.Retry(200);
  if (data.do === "busy") throw new queen.Retry(0, { cause: new Error("the bank is busy") });
  if (data.do === "postpone") throw new queen.Retry(600_000, { wholeKey: data.wholeKey, cause: data.cause && new Error(data.cause) });
  if (data.do === "dead") throw new queen.DeadLetter("asked for a dead letter");
  if (data.do === "overruled") throw new queen.DeadLetter("asked for a dead letter", { cause: new queen.Retry(0) });
  if (data.do === "commit") {
    job.push(`${queue}-out`, { n: data.n }, { partition });
    job.incr(NAMESPACE, `${queue}-commits`, 1, { forever: true });
  }
  if (data.do === "late") {
    const write = sleep(200).then(() => job.incr(NAMESPACE, `${queue}-late`, 1, { forever: true }));
    write.catch(console.error).then(() => emit("lateWrite", { n: data.n }));
  }
}

async function handle(argument) {
  const jobs = [argument].flat();
  const [job] = jobs;
  if (job.attempt > 1 || !job.data.lockSeconds) return work(jobs);
  const guard = await client.locks.acquire(queue, { ttlSeconds: job.data.lockSeconds, renew: true, job });
  try {
    job.put(NAMESPACE, `${queue}-guarded`, 1, { forever: true, guard });
    return await work(jobs);
  } finally {
    await guard.release();
  }
}

async function untilExists(file) {
  while (!existsSync(file)) await sleep(STEP_MS);
}

async function guardWith(job, name) {
  let guard;
  while (!(guard = await client.locks.acquire(name, { ttlSeconds: 6, renew: true, job }))) await sleep(100);
  job.put(NAMESPACE, `${name}-guarded`, 1, { forever: true, guard });
  await guard.release();
  emit("locked", { n: job.data.n });
  await untilExists(job.data.lockedUntil);
}

async function cleanUp(job) {
  const held = await client.locks.acquire(queue, { ttlSeconds: 12, renew: true, job });
  emit("locked", { n: job.data.n });
  await untilExists(job.data.cleanupUntil);
  await held.release();
}

async function takeSteps(job) {
  const { data: { n, steps, pauseAt }, partition, signal } = job;
  const first = (await job.lastCheckpoint()) ?? 0;
  for (let step = first; step < steps; step++) {
    job.push(`${queue}-out`, { n, step }, { partition });
    await job.checkpoint(step + 1);
    emit("step", { n, step });
    if (first > 0 || step + 1 !== pauseAt) continue;
    job.push(`${queue}-out`, { n, step: -1 }, { partition });
    emit("paused", { n });
    while (!signal.aborted) await sleep(STEP_MS);
    return;
  }
}

const partKind = (key) => kindOf({ key });
const finishingKind = (key) => kindOf({ kind: "mail.done", key });
const batchOf = ({ id, key }) => client.batchOf(finishingKind(key), id, { key });

function openBatch(job, { id, data, parts, key, deadlineMs, checkpoints }) {
  return job.openBatch(finishingKind(key), data, { id, deadlineMs }, async (batch) => {
    for (const [index, part] of parts.entries()) {
      batch.enqueue(partKind(key), part.data, { id: part.id });
      if (checkpoints) await job.checkpoint(index + 1);
    }
  });
}

async function work(jobs) {
  for (const job of jobs) {
    const { data, partition, attempt, headers, signal } = job;
    const roles = { enqueuedAt: job.enqueuedAt.getTime(), failure: job.failure, finished: job.batch };
    emit("start", { n: data.n, partition, attempt, headers, kind: headers.kind, batch: jobs.length, ...roles });
    if (data.progress !== undefined) job.progress(data.progress);
    if (data.steps !== undefined) await takeSteps(job);
    if (data.trace) await client.trace(job, data.trace, data.n, { names: [queue] });
    for (const write of data.writes ?? []) writes[write.op](job, write);
    for (const part of data.addParts ?? []) job.addPart(partKind(), part.data, { id: part.id });
    if (data.opens) await openBatch(job, data.opens);
    for (const name of data.locks ?? []) await guardWith(job, name);
    if (attempt === 1) await wait(job);
    if (signal.aborted && data.cleanupUntil) await cleanUp(job);
    emit("end", { n: data.n, partition, cancelled: signal.aborted, cause: job.cancelCause });
    if (signal.aborted && (jobs.length > 1 || data.do === "return")) break;
    signal.throwIfAborted();
    act(job);
  }
  const { n, resultBytes } = jobs[0].data;
  return resultBytes === undefined ? n : "x".repeat(resultBytes);
}

const summary = ({ partition, status, groups, timeline }) => ({
  partition,
  status,
  groups: groups.map((it) => [it.name, it.state, it.failures, it.lastError?.error, it.retryLimit, it.blockedBy?.transactionId]),
  timeline: timeline.map((it) => [it.type, it.consumerGroup, it.error, it.data]),
});

const define = (name, settings) => queen.defineJob({ name, queue, group, resultTtlSeconds: given.resultTtlSeconds, ...settings });

/** The kind that gives a command's names for any payload. */
function kindOf({ kind = "mail.send", key, partition, unique, debounce, debounceMs = HOUR_MS, maxWaitMs, priority, expiryMs, onFailure }) {
  const giving = (name) => name && (() => name);
  const debouncing = debounce && { name: () => debounce, delayMs: debounceMs, maxWaitMs };
  const names = { key: giving(key), partition: giving(partition), unique: giving(unique), debounce: debouncing };
  return define(kind, { ...names, priority, expiryMs, onFailure: onFailure && define(onFailure) });
}

const handleOf = ({ of, kind, id, key }) => (of === undefined ? client.job(kindOf({ kind }), id, { key }) : handles.get(of));

async function enqueueInTransaction(...job) {
  const transaction = client.transaction();
  transaction.enqueue(...job);
  return (await client.commit(transaction)).jobs[0];
}

const commands = {
  async enqueue(command) {
    const { n, data, id, delayMs, inTransaction } = command;
    const job = [kindOf(command), data, { id, delayMs }];
    const handle = await (inTransaction ? enqueueInTransaction(...job) : client.enqueue(...job));
    handles.set(n, handle);
    return { partition: handle.partition, id: handle.id, duplicate: handle.duplicate };
  },
  scheduleJob: async (command) => ({ key: await client.schedule(kindOf(command), command.data, { name: command.name, cron: "0 0 1 1 *" }) }),
  jobState: async (command) => ({ state: await handleOf(command).state() }),
  jobResult: async (command) => ({ value: await handleOf(command).result() }),
  jobCancel: async (command) => handleOf(command).cancel(),
  async batch({ id, data, parts, key, deadlineMs, abort }) {
    const { duplicate } = await client.batch(finishingKind(key), data, { id, deadlineMs }, async (batch) => {
      for (const part of parts) await batch.enqueue(partKind(key), part.data, { id: part.id });
      if (abort) throw new Error("asked to abort");
    });
    return { duplicate };
  },
  batchCounts: async (command) => batchOf(command).counts(),
  batchCancel: async (command) => batchOf(command).cancel(),
  async batchLetters(command) {
    const ids = [];
    for await (const letter of batchOf(command).deadLetters()) ids.push(letter.transactionId);
    return { ids };
  },
  batchReplay: async (command) => ({ count: await batchOf(command).replay() }),
  async repair({ error, data, fresh }) {
    let count = 0;
    for await (const letter of client.deadLetters.iterate(queue, { group, error })) {
      await client.deadLetters.replay(letter.id, { payload: data, fresh });
      count += 1;
    }
    return { count };
  },
  async push({ n, queue: target = queue, partition, spread, key, partitions, id, data, padBytes, withdrawMs }) {
    const signal = withdrawMs && AbortSignal.timeout(withdrawMs);
    pushed.set(n, await client.push(target, padBytes ? "x".repeat(padBytes) : data, { partition, spread, key, partitions, transactionId: id, signal }));
    return { ...pushed.get(n), id: pushed.get(n).transactionId };
  },
  async later({ queue: target = queue, partition, spread, key, partitions, debounce, id, data }) {
    return { key: await client.pushLater(target, data, { partition, spread, key, partitions, debounce, transactionId: id, delayMs: HOUR_MS }) };
  },
  schedule: async ({ key, data }) => void (await client.timers.schedule(queue, key, data, { cron: "0 0 1 1 *" })),
  runTimer: async ({ key }) => ({ status: (await client.timers.run(queue, key)) === null ? "absent" : "due" }),
  find: async ({ id, partition }) => ({ jobs: (await client.findJob(queue, id, { partition })).map(summary) }),
  async letters({ replay, key, fresh }) {
    const ids = [];
    for await (const letter of client.deadLetters.iterate(queue, { group, key })) {
      ids.push(letter.transactionId);
      if (replay) await client.deadLetters.replay(letter.id, { fresh });
    }
    return { ids };
  },
  replayAll: async ({ key, fresh }) => ({ count: await client.deadLetters.replayAll(queue, { group, key, fresh }) }),
  cancel: ({ partition, id }) => client.cancel(queue, partition, id),
  result: async ({ of, messageId }) => ({ value: await client.result({ ...pushed.get(of), ...(messageId && { messageId }) }, group) }),
  configure: ({ options }) => client.configure(queue, options),
  configureKeys: ({ settings }) => client.configureKeys(queue, settings),
  limitKey: ({ key, maxInFlight, ratePerSecond, maxBacklog }) => client.limitKey(queue, key, { maxInFlight, ratePerSecond, maxBacklog }),
  unlimitKey: ({ key }) => client.unlimitKey(queue, key),
  pauseKey: ({ key }) => client.pauseKey(queue, key),
  resumeKey: ({ key }) => client.resumeKey(queue, key),
  purgeKey: ({ key, timers }) => client.purgeKey(queue, key, { timers }),
  keyBacklog: ({ key }) => client.keyBacklog(queue, key),
  incr: (command) => client.kv.incr(NAMESPACE, command.key, 1, keyOptions(command)),
  async lock({ ttlSeconds, withdrawMs }) {
    const acquiring = client.locks.acquire(queue, { ttlSeconds, renew: true });
    if (withdrawMs) {
      // The call cannot be cancelled.
      acquiring.then((granted) => granted.release());
      await sleep(withdrawMs);
      throw new DOMException("the caller has left", "TimeoutError");
    }
    lock = await acquiring;
    lock.signal.addEventListener("abort", () => emit("lockLost"));
  },
  unlock: () => lock.release(),
  async ping() {},
  async bench({ callers, seconds }) {
    const [payload, latencies, start] = ["x".repeat(254), [], performance.now()];
    const call = async (_, caller) => {
      for (let sent = performance.now(); sent < start + seconds * 1000; sent = performance.now()) {
        await client.push(queue, payload, { partition: `caller-${caller}` });
        latencies.push(performance.now() - sent);
      }
    };
    await Promise.all(Array.from({ length: callers }, call));
    const elapsed = (performance.now() - start) / 1000;
    latencies.sort((a, b) => a - b);
    emit("bench", { calls: latencies.length, seconds: elapsed, p50Ms: latencies[latencies.length >> 1] });
  },
};

const workers = [];
if (given.concurrency > 0) {
  const { concurrency, prefetch, leaseSeconds, where, timeLimitMs, resultTtlSeconds, style } = given;
  const options = { concurrency, prefetch, leaseSeconds, where, timeLimitMs, resultTtlSeconds, pipelineAcks: style === "pipelined" };
  Object.assign(options, { pollTimeoutMs: given.pollMs, stopTimeoutMs: given.stopTimeoutMs, from: given.namesStart ? "earliest" : undefined });
  const handlers = given.kinds?.map((name) => define(name, { timeLimitMs: given.kindTimeLimitsMs?.[name] }).handle(handle));
  const on = (name) => (style === "batch" ? client.batchWorker(name, group, handle, options) : client.worker(name, group, handle, options));
  workers.push(handlers?.length ? client.workerFor(handlers, { ...options, resultTtlSeconds: undefined, skip: given.skipKinds }) : on(queue));
  workers.push(...(given.moreQueues ?? []).map(on));
  Promise.all(workers.map((worker) => worker.run())).catch((error) => {
    emit("workerError", describe(error));
    process.stdout.write("", () => process.exit(1));
  });
}
const calls = [];
for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  const { op, n } = command;
  if (command.unread) {
    if (process.listenerCount("unhandledRejection") === 0) process.on("unhandledRejection", (error) => emit("unread", describe(error)));
    void commands.push(command);
    continue;
  }
  const ended = commands[op](command).then(
    (fields) => emit("done", { ...fields, op, n }),
    (error) => emit("failed", { ...describe(error), op, n }),
  );
  if (op !== "push") calls.push(ended);
}
await Promise.all(calls);
for (const worker of workers) worker.stop();
emit("closing");
// A failure is reported above.
await Promise.allSettled(workers.map((worker) => worker.run()));
emit("stopped");
await client.close();
setImmediate(() => process.stdout.write("", () => process.exit(0)));

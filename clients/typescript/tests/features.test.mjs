// Workers (rules W1 to W10 of docs/internals/client-libraries.md), keys, locks, timers and dead letters.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, it } from "node:test";
import { context, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { ConflictError, DeadLetter, NotFoundError } from "queen-client";
import { work } from "./host.mjs";
import { gate, limits, loseFirst, payloads, range, refuse, setup, stored, until } from "./support.mjs";

const FOREVER = { forever: true };

function fill({ client, queue }, count, partitions = 1) {
  return Promise.all(range(count).map((n) => client.push(queue, n, { partition: `p${n % partitions}` })));
}

const deliveries = (jobs) => jobs.map(({ data, attempt }) => `${data}#${attempt}`).join(" ");

describe("workers", limits, () => {
  it("runs partitions concurrently and each in order, with shared acks that pop", async (t) => {
    const test = setup(t);
    await fill(test, 60, 10);
    const [running, all] = [new Set(), gate()];
    let most = 0;
    const handler = async ({ partition }) => {
      assert.ok(!running.has(partition));
      most = Math.max(most, running.add(partition).size);
      if (most === 5) all.open();
      await all.opened;
      running.delete(partition);
    };
    const jobs = await work(test, 60, handler, { concurrency: 5, prefetch: 2 });
    for (const n of range(10)) {
      const order = jobs.filter(({ partition }) => partition === `p${n}`).map(({ data }) => data);
      assert.deepEqual(order, range(6).map((step) => n + step * 10));
    }
    assert.equal(most, 5);
    assert.ok(test.to("ack").some(({ body }) => body.acknowledgments.length > 1));
    assert.ok(test.to("ack/pop").length > 0);
    assert.deepEqual([await stored(test.queue, "g"), test.logs], [[], []]);
  });

  it("fails a message whose writes are refused", async (t) => {
    const test = setup(t);
    await test.client.configure(test.queue, { retryLimit: 0 });
    await fill(test, 3);
    await work(test, 3, (job) => {
      job.push(`${test.queue}-out`, 1);
      if (job.data === 0) job.put(test.queue, "k", 1, { ...FOREVER, expect: 7 });
      if (job.data === 1) job.incr(test.queue, "k", 2, { ...FOREVER, max: 1 });
      if (job.data === 2) job.put("Bad Namespace", "k", 1, FOREVER);
    });
    assert.equal((await test.client.deadLetters.list(test.queue)).length, 3);
    assert.deepEqual(await payloads(`${test.queue}-out`), []);
  });

  it("renews a lease, and cancels a handler when renewals fail", async (t) => {
    let isRenewing = true;
    const intercept = ({ path }) => (path.endsWith("extend") && !isRenewing ? refuse(503) : undefined);
    const test = setup(t, { intercept });
    await fill(test, 1);
    const handler = async ({ signal }) => {
      const count = test.to("lease").length;
      await until(() => test.to("lease").length >= count + 2 || signal.aborted);
      isRenewing = false;
      await until(() => signal.aborted);
      signal.throwIfAborted();
    };
    const [job] = await work(test, 1, handler, { leaseSeconds: 2 });
    assert.equal(job.signal.reason.name, "AbortError");
    assert.ok(test.to("lease").some(({ path, body }) => path.endsWith("extend") && body.seconds === 2));
    assert.equal(test.to("ack").length, 0);
  });

  it("waits for a cancelled handler before it starts another on the partition", async (t) => {
    const test = setup(t);
    await fill(test, 1);
    const events = [];
    const handler = async ({ signal }) => {
      if (events.push("start") > 1) return;
      const aborted = once(signal, "abort");
      const body = { timestamp: "earliest" };
      await test.client.request("POST", `/api/v1/consumer-groups/g/queues/${test.queue}/seek`, { body });
      await aborted;
      await test.client.request("GET", "/health");
      events.push("end");
      throw signal.reason;
    };
    await work(test, 2, handler, { concurrency: 2 });
    assert.deepEqual(events, ["start", "end", "start"]);
  });

  it("stops during an outage, when its client is closed", async (t) => {
    const { client, queue, to } = setup(t, { intercept: () => refuse(503, undefined, { "retry-after": "3600" }) });
    const running = client.worker(queue, "g", () => {}).run();
    await until(() => to("pop").length > 0);
    await client.close();
    await running;
    assert.equal(to("pop").length, 1);
  });

  it("receives only matches, with their headers", async (t) => {
    const test = setup(t);
    for (const type of ["order", "refund"]) await test.client.push(test.queue, type, { headers: { type } });
    const [job] = await work(test, 1, undefined, { where: "headers.type = 'refund'" });
    assert.deepEqual([job.data, job.headers.type], ["refund", "refund"]);
  });

  it("continues a trace from the producer to the handler and its pushes", async (t) => {
    const exporter = new InMemorySpanExporter();
    new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
    const test = setup(t);
    const parents = range(2).map(() => trace.getTracer("test").startSpan("request"));
    await Promise.all(parents.map((span, n) => context.with(trace.setSpan(context.active(), span), () => test.client.push(test.queue, n))));
    await work(test, 2, (job) => (job.data === 0 ? job.push(`${test.queue}-out`, 1) : new DeadLetter("no")));
    const spans = () => exporter.getFinishedSpans().filter(({ name }) => name === `process ${test.queue}`);
    await until(() => spans().length === 2);
    const sends = exporter.getFinishedSpans().filter(({ name }) => name === `send ${test.queue}`);
    for (const [children, expected] of [[sends, parents], [spans(), sends]]) {
      assert.deepEqual(children.map((span) => span.parentSpanContext.spanId), expected.map((span) => span.spanContext().spanId));
    }
    assert.deepEqual([spans()[0].kind, spans()[1].status.code], [SpanKind.CONSUMER, SpanStatusCode.ERROR]);
    const named = ({ attributes }) => [attributes["messaging.operation.name"], attributes["error.type"]];
    assert.deepEqual([sends[0], ...spans()].map(named), [["send", undefined], ["process", undefined], ["process", "DeadLetter"]]);
    const [traceId, spanId] = [parents[0].spanContext().traceId, spans()[0].spanContext().spanId];
    assert.equal((await stored(`${test.queue}-out`))[0].headers.traceparent, `00-${traceId}-${spanId}-01`);
  });
});

describe("state", limits, () => {
  it("writes keys once, and reports a conflict", async (t) => {
    const { client, queue: space } = setup(t, { intercept: loseFirst(/^transaction/) });
    const key = "a/b c?%";
    const { value, version } = await client.kv.incr(space, key, 5, { ttlSeconds: 600 });
    assert.deepEqual([value, (await client.kv.get(space, key)).value], [5, 5]);
    assert.deepEqual(await client.kv.put(space, key, 1, { ...FOREVER, expect: 0 }), { applied: false, reason: "exists", value, version });
    assert.equal((await client.kv.delete(space, key, { expect: version })).applied, true);
    assert.equal(await client.kv.get(space, key), undefined);
    await assert.rejects(client.kv.get("Bad", key), { name: "InvalidError", code: "kv_bad_namespace" });
  });

  it("holds a lock through a lost response, and guards writes with it", async (t) => {
    const { client, queue: name } = setup(t, { intercept: loseFirst(/^locks/) });
    const lock = await client.locks.acquire(name, { ttlSeconds: 600 });
    assert.equal(await client.locks.acquire(name, { ttlSeconds: 600 }), undefined);
    const { token } = lock;
    assert.ok((await lock.renew()) && lock.token > token);
    assert.equal((await client.kv.put(name, "k", 1, { ...FOREVER, guard: lock })).value, 1);
    await lock.release();
    await assert.rejects(client.kv.put(name, "k", 2, { ...FOREVER, guard: lock }), ConflictError);
    assert.ok(await client.locks.acquire(name, { ttlSeconds: 600 }));
    assert.equal(await lock.renew(), false);
  });

  it("schedules, replaces and cancels timers", async (t) => {
    const test = setup(t, { intercept: loseFirst(/^transaction/) });
    const { client, queue } = test;
    const at = new Date(Date.now() + 3_600_000);
    assert.deepEqual(await client.timers.schedule(queue, "k", 1, { at }), { at, replaced: false });
    assert.equal((await client.timers.schedule(queue, "k", 1, { cron: "@yearly" })).replaced, true);
    assert.deepEqual([await client.timers.cancel(queue, "k"), await client.timers.cancel(queue, "k")], [true, false]);
    await client.timers.schedule(queue, "k", "text", { delayMs: 1, partition: "p", headers: { a: "b" } });
    const [job] = await work(test, 1);
    assert.deepEqual([job.data, job.partition, job.headers], ["text", "p", { a: "b" }]);
  });

  it("replays dead letters once", async (t) => {
    const test = setup(t, { intercept: loseFirst(/^dlq\/.+\/replay/) });
    const { deadLetters } = test.client;
    await fill(test, 3);
    await work(test, 3, () => new DeadLetter("no"));
    const { id } = (await deadLetters.list(test.queue, { group: "g" })).find(({ data }) => data === 2);
    await deadLetters.replay(id);
    await assert.rejects(deadLetters.replay(id), NotFoundError);
    assert.equal(await deadLetters.replayAll(test.queue), 2);
    assert.equal(deliveries(await work(test, 3)), "2#1 0#1 1#1");
    assert.deepEqual(await stored(test.queue, "g"), []);
  });
});

// Kinds of job: enqueues, workers for several kinds, and jobs by their ID.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { ConflictError, DeadLetter, defineJob, ForbiddenError, InvalidError, JobFailedError, NoResultError, NotFoundError } from "queen-client";
import { makeJob, RecordingClient, writesOf } from "queen-client/testing";
import { work } from "./host.mjs";
import { limits, loseFirst, payloads, range, refuse, setup, stored, until } from "./support.mjs";

const kind = (queue, settings) => defineJob({ name: "a", queue, ...settings });
const byTenant = { key: (data) => data.tenant };
const schemaOf = (validate) => ({ "~standard": { version: 1, vendor: "test", validate } });
const doubling = (value) => (typeof value.n === "number" ? { value: value.n * 2 } : { issues: [{ message: "not a number", path: [{ key: "n" }] }] });
const stateIs = (handle, state) => until(async () => (await handle.state("g")) === state);

describe("enqueue", limits, () => {
  it("creates the queue once, and keeps the order and the payloads of the calls that wait for that", async (t) => {
    const { client, queue, to } = setup(t);
    const [ordered, data] = [kind(queue, { ...byTenant, partition: () => "p" }), { tenant: "acme" }];
    const handles = await Promise.all(range(50).map((n) => client.enqueue(ordered, Object.assign(data, { n }))));
    assert.deepEqual([to("jobs/prepare").length, to("push").length <= 2, handles[0].partition], [1, true, "acme/p"]);
    assert.deepEqual((await stored(queue)).map(({ data, headers }) => [data.n, headers.kind]), range(50).map((n) => [n, "a"]));
    assert.equal((await client.request("GET", `/api/v1/resources/queues/${queue}`)).options.unorderedSpread, true);
  });

  it("spreads as push does, and reports a duplicate", async (t) => {
    const { client, queue } = setup(t);
    for (const key of [undefined, "acme"]) {
      const first = await client.enqueue(kind(queue, { key: key && (() => key), id: (data) => data }), "same");
      const pushed = await client.push(queue, 1, { spread: true, key, transactionId: "same" });
      assert.deepEqual([first.duplicate, first.partition, pushed.duplicate], [false, pushed.partition, true]);
    }
    assert.equal((await client.enqueue(kind(queue), 1, { id: "same" })).duplicate, true);
  });

  it("reports a repeated job with a generated ID as stored", async (t) => {
    const { client, queue } = setup(t, { intercept: loseFirst(/^push/) });
    assert.equal((await client.enqueue(kind(queue), 1)).duplicate, false);
    assert.deepEqual(await payloads(queue), [1]);
  });

  it("refuses a key until the queue has a separator, and then uses that", async (t) => {
    const { client, queue } = setup(t);
    await client.configure(queue, { preset: "recommended" });
    await assert.rejects(client.enqueue(kind(queue, byTenant), { tenant: "acme" }), /has no separator: set one/);
    await client.configureKeys(queue, { separator: ":" });
    assert.match((await client.enqueue(kind(queue, byTenant), { tenant: "a/b" })).partition, /^a\/b:spread-\d+$/);
    await assert.rejects(client.enqueue(kind(queue, byTenant), { tenant: "a:b" }), /cannot contain ":"/);
    await assert.rejects(client.enqueue(kind(queue, byTenant), {}), /gives no key/);
  });

  it("does not fail a job for another one's forbidden partition", async (t) => {
    const { client, queue } = setup(t, { intercept: ({ body }) => (body?.partition?.startsWith("other/") ? refuse(403) : undefined) });
    const [other, own] = await Promise.allSettled(["other", "acme"].map((tenant) => client.enqueue(kind(queue, byTenant), { tenant })));
    assert.deepEqual([other.reason instanceof ForbiddenError, own.status], [true, "fulfilled"]);
  });

  it("is awaited by ready and by close", async (t) => {
    const { client, queue, to } = setup(t);
    void client.enqueue(kind(queue), 1);
    await client.ready();
    assert.equal(to("jobs/prepare").length, 1);
    void client.enqueue(kind(`${queue}-out`), 2);
    await client.close();
    assert.deepEqual([await payloads(queue), await payloads(`${queue}-out`)], [[1], [2]]);
    await assert.rejects(client.enqueue(kind(queue), 3), /is closed/);
  });

  it("keeps its place among the pushes of a transaction, whose bytes are the same each time", async (t) => {
    const { client, queue } = setup(t);
    for (const index of range(2)) {
      const writes = client.transaction();
      writes.enqueue(kind(queue, { partition: () => "p" }), 1);
      writes.push(queue, 2, { partition: "p" });
      await client.commit(writes, { idempotencyKey: queue });
      assert.deepEqual(await payloads(queue), [1, 2], `commit ${index}`);
    }
  });

  for (const [name, validate] of Object.entries({ synchronous: doubling, asynchronous: async (value) => doubling(value) })) {
    it(`obeys a schema that is ${name}, as its worker does`, async (t) => {
      const { client, queue, logs } = setup(t);
      const checked = kind(queue, { schema: schemaOf(validate), resultTtlSeconds: 60 });
      await assert.rejects(client.enqueue(checked, { n: "x" }), { name: "InvalidError", message: "invalid payload for a: n: not a number" });
      const handle = await client.enqueue(checked, { n: 2 });
      await client.push(queue, { n: "x" }, { headers: { kind: "a" } });
      void client.workerFor("g", [checked.handle((job) => job.data)]).run();
      assert.equal(await handle.result("g"), 4);
      await until(() => logs.some((line) => line.includes("failed: invalid payload for a")));
    });
  }

  it("runs a debounced job at its longest wait", async (t) => {
    const { client, queue, to } = setup(t);
    await client.enqueue(kind(queue, { debounce: { name: () => "other", delayMs: 60_000 } }), "other");
    assert.equal(to("transaction")[0].body.timers[0].maxWaitMs, 600_000);
    const debounced = kind(queue, { debounce: { name: () => "n", delayMs: 2000, maxWaitMs: 2500 } });
    await until(async () => (await client.enqueue(debounced, 1)) && (await payloads(queue)).length > 0);
  });

  it("keeps a schedule of one name for each customer and each partition", async (t) => {
    const { client, queue } = setup(t);
    const schedule = (settings, tenant) => client.schedule(kind(queue, settings), { tenant }, { name: "yearly", cron: "0 0 1 7 *" });
    const keys = [await schedule(byTenant, "x"), await schedule(byTenant, "y"), await schedule({ partition: () => "p" })];
    const { partition } = await client.enqueue(kind(queue, byTenant), { tenant: "x" }, { id: "yearly" });
    assert.deepEqual([keys[0], await schedule(byTenant, "x"), keys[2]], [`${partition}/yearly`, keys[0], "p/yearly"]);
    for (const key of keys) assert.equal(await client.timers.cancel(queue, key), true);
  });

  it("refuses what a cluster before version 14 lacks or would ignore", async (t) => {
    const old = ({ path }) => (path === "/health" ? Response.json({ raft: { kinds: 14, clusterVersion: 13 } }) : refuse(400, { error: "upgrade", code: "cluster_version" }));
    const { client, queue, requests } = setup(t, { intercept: old });
    const [debounce, writes] = [{ delayMs: 5, debounce: "n", maxWaitMs: 50 }, client.transaction()];
    writes.pushLater(queue, 1, debounce);
    const calls = [
      client.commit(writes),
      client.pushLater(queue, 1, debounce),
      client.enqueue(kind(queue), 1),
      client.job(queue, "id").cancel(),
      client.job(queue, "id").state("g"),
      client.timers.run(queue, "key"),
      client.deadLetters.list(queue, { error: "x" }),
      client.deadLetters.replayAll(queue, { where: "data exists" }),
      client.deadLetters.deleteAll(queue, { error: "x" }),
      client.deadLetters.replay("id", { payload: null }),
    ];
    await Promise.all(calls.map((call) => assert.rejects(call, { name: "InvalidError", code: "cluster_version" })));
    assert.deepEqual(requests.filter(({ path }) => !/^(\/health|jobs\/)/.test(path)), []);
  });
});

describe("workerFor", limits, () => {
  it("serves several queues, and stores only the results of kinds that ask for it", async (t) => {
    const { client, queue } = setup(t);
    const [first, second] = [kind(queue), kind(`${queue}-out`, { name: "b", resultTtlSeconds: 60 })];
    const handlers = [first.handle((job) => job.enqueue(second, job.data, { id: "next" })), second.handle((job) => job.data + 1)];
    const handle = await client.enqueue(first, 1);
    void client.workerFor("g", handlers).run();
    await stateIs(handle, "completed");
    assert.equal(await client.job(second, "next").result("g"), 2);
    await assert.rejects(handle.result("g", { timeoutMs: 50 }), NoResultError);
  });

  it("skips a kind, returns an unknown one before any middleware, and can take jobs without one", async (t) => {
    const seen = [];
    const { client, queue, to } = setup(t, { middleware: [{ handle: (job, next) => (seen.push(job.data), next()) }] });
    const [old, unknown] = await Promise.all(["old", "new"].map((name) => client.enqueue(kind(queue, { name }), name)));
    await client.push(queue, "plain");
    void client.workerFor("g", [kind(queue).handle(() => {})], { skip: ["old"], withoutKind() {}, concurrency: 4 }).run();
    await stateIs(old, "completed");
    const ack = () => to("ack").flatMap(({ body }) => body.acknowledgments).find(({ transactionId }) => transactionId === unknown.id);
    await until(() => ack() && seen.length > 0);
    assert.deepEqual([ack().status, ack().delayMs, ack().unknownKind, ack().error, seen], ["retry", 5000, "new", undefined, ["plain"]]);
  });

  it("names the kind in the spans of both sides", async (t) => {
    const [{ client, queue }, exporter] = [setup(t), new InMemorySpanExporter()];
    new NodeTracerProvider({ spanProcessors: [new SimpleSpanProcessor(exporter)] }).register();
    const traced = kind(queue, { name: queue });
    void client.workerFor("g", [traced.handle(() => {})]).run();
    await stateIs(await client.enqueue(traced, 1), "completed");
    const spans = exporter.getFinishedSpans().filter(({ attributes }) => attributes["queen.job.kind"] === queue);
    assert.deepEqual(spans.map(({ name }) => name).sort(), [`process ${queue}`, `send ${queue}`]);
  });

  it("stops all queues if one is refused", async (t) => {
    const { client, queue } = setup(t, { intercept: ({ path }) => (path.endsWith("-out") ? refuse(403) : undefined) });
    await assert.rejects(client.workerFor("g", [queue, `${queue}-out`].map((name) => kind(name).handle(() => {}))).run(), ForbiddenError);
  });

  it("refuses what it cannot obey", (t) => {
    const { client, queue } = setup(t);
    const handler = kind(queue).handle(() => {});
    const cases = [[[]], [[() => {}]], [[handler, handler]], [[handler], { skip: ["a"] }], [[handler], { resultTtlSeconds: 5 }], [[handler], { attempts: 3 }]];
    for (const [handlers, options] of cases) assert.throws(() => client.workerFor("g", handlers, options), InvalidError);
    for (const settings of [{ name: "" }, { retries: 3 }, { schema: {} }, { debounce: { name: String, delayMs: 5, maxWaitMs: 4 } }]) {
      assert.throws(() => kind(queue, settings), InvalidError);
    }
  });
});

describe("a job by its ID", limits, () => {
  it("is awaited and cancelled while it is delayed", async (t) => {
    const [{ client, queue }, { client: other, to }] = [setup(t), setup(t)];
    const delayed = kind(queue, { ...byTenant, resultTtlSeconds: 60 });
    await client.enqueue(delayed, { tenant: "acme" }, { id: "late", delayMs: 3_600_000 });
    await client.enqueue(delayed, { tenant: "acme" }, { id: "soon", delayMs: 1500 });
    void client.workerFor("g", [delayed.handle((job) => job.transactionId)]).run();
    const late = other.job(delayed, "late", { key: "acme" });
    assert.equal(await late.state("g"), "scheduled");
    const waiting = assert.rejects(late.result("g"), { name: "JobFailedError", code: "cancelled" });
    assert.equal(await other.job(queue, "soon").result("g"), "soon");
    assert.deepEqual(await late.cancel(), { completedBy: [], heldBy: [] });
    await waiting;
    assert.equal(to("jobs/resolve").filter(({ query }) => query.transactionId === "late" && !query.partition).length, 1);
  });

  it("is unknown, or ambiguous without its key", async (t) => {
    const { client, queue } = setup(t);
    assert.equal(await client.job(queue, "id").state("g"), "unknown");
    for (const tenant of ["x", "y"]) await client.enqueue(kind(queue, byTenant), { tenant }, { id: "id" });
    await assert.rejects(client.job(queue, "id").cancel(), ConflictError);
    assert.equal(await client.job(queue, "id", { key: "x" }).state("g"), "waiting");
    assert.equal(await client.job(queue, "none").cancel(), null);
    await assert.rejects(client.job(queue, "none").result("g"), NotFoundError);
  });

  it("continues in its repaired copy", async (t) => {
    const { client, queue } = setup(t);
    const picky = kind(queue, { resultTtlSeconds: 60 });
    void client.workerFor("g", [picky.handle(({ data }) => (data.bad ? new DeadLetter(data.bad) : data.n))]).run();
    const handles = await Promise.all(["typo", "typo", "other"].map((bad, n) => client.enqueue(picky, { bad, n })));
    for (const handle of handles) await assert.rejects(handle.result("g"), JobFailedError);
    assert.equal(await handles[0].state("g"), "failed");
    const letters = await client.deadLetters.list(queue, { error: "typo", where: "data.n = 0" });
    await client.deadLetters.replay(letters[0].id, { payload: { n: 7 } });
    assert.deepEqual([letters.length, await client.job(picky, handles[0].id).result("g"), await handles[0].state("g")], [1, 7, "completed"]);
    assert.deepEqual([await client.deadLetters.replayAll(queue, { error: "none" }), await client.deadLetters.deleteAll(queue, { error: "other" })], [0, 1]);
  });

  it("keeps one group's state and result after a repair for another", async (t) => {
    const { client, queue } = setup(t);
    const picky = kind(queue, { resultTtlSeconds: 60 });
    const own = await client.enqueue(picky, "bad");
    assert.equal(await own.state("g"), "waiting");
    void client.workerFor("audit", [picky.handle(() => "seen")], { from: "earliest" }).run();
    void client.workerFor("g", [picky.handle(({ data }) => (data === "bad" ? new DeadLetter(data) : data))], { from: "earliest" }).run();
    await stateIs(own, "failed");
    await until(async () => (await own.state("audit")) === "completed");
    await client.deadLetters.replay((await client.deadLetters.list(queue))[0].id, { payload: "good" });
    const other = client.job(picky, own.id);
    assert.equal(await other.result("g"), "good");
    for (const handle of [own, other]) {
      assert.deepEqual([await handle.state("audit"), await handle.state("misspelt")], ["completed", "unknown"]);
      assert.equal(await handle.result("audit", { timeoutMs: 5000 }), "seen");
    }
  });

  it("is the extra run of a recurring job", async (t) => {
    const test = setup(t);
    const { client, queue } = test;
    assert.equal(await client.schedule(kind(queue), 1, { name: "yearly", cron: "0 0 1 7 *" }), "yearly");
    const id = await client.timers.run(queue, "yearly");
    const [job] = await work(test, 1);
    assert.deepEqual([job.transactionId, job.headers.kind, await client.timers.cancel(queue, "yearly")], [id, "a", true]);
    assert.equal(await client.timers.run(queue, "yearly"), null);
  });
});

describe("a recording client", limits, () => {
  it("lists jobs as writesOf does, and refuses to read", async () => {
    const [client, job, at] = [new RecordingClient(), makeJob(0), new Date("2030-01-01")];
    const ordered = kind("q", { ...byTenant, partition: () => "p" });
    for (const options of [{ id: "1" }, { id: "2", delayMs: 5 }, { id: "3", at }]) {
      await client.enqueue(ordered, { tenant: "acme" }, options);
      job.enqueue(ordered, { tenant: "acme" }, options);
    }
    client.transaction().enqueue(ordered, { tenant: "uncommitted" });
    const common = { kind: "a", queue: "q", key: "acme", partition: "acme/p", payload: { tenant: "acme" } };
    assert.deepEqual(client.enqueued, [{ ...common, id: "1" }, { ...common, id: "2", delayMs: 5 }, { ...common, id: "3", at }]);
    assert.deepEqual(writesOf(job).enqueued, client.enqueued);
    await assert.rejects(client.job(ordered, "1").state("g"), /use startBroker/);
  });
});

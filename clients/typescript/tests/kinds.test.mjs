// Kinds of job: workers for several kinds, and jobs by their ID.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { InMemorySpanExporter, NodeTracerProvider, SimpleSpanProcessor } from "@opentelemetry/sdk-trace-node";
import { ConflictError, DeadLetter, defineJob, ForbiddenError, InvalidError, NoResultError, NotFoundError, UnavailableError } from "queen-client";
import { work } from "./host.mjs";
import { gate, limits, range, refuse, setup, until } from "./support.mjs";

const kind = (queue, settings) => defineJob({ name: "a", queue, ...settings });
const byTenant = { key: (data) => data.tenant };
const stateIs = (handle, state) => until(async () => (await handle.state("g")) === state);

describe("workerFor", limits, () => {
  it("serves several queues, and stores only the results of kinds that ask for it", async (t) => {
    const { client, queue } = setup(t);
    const [first, second] = [kind(queue), kind(`${queue}-out`, { name: "b", resultTtlSeconds: 60 })];
    const handlers = [first.handle((job) => job.enqueue(second, job.data, { id: "next" })), second.handle((job) => job.data + 1)];
    const handle = await client.enqueue(first, 1);
    void client.workerFor("g", handlers).run();
    await stateIs(handle, "completed");
    assert.equal(await client.job(second, "next").result("g"), 2);
    await assert.rejects(handle.result("g"), { name: "JobFailedError", code: "expired" });
  });

  it("uses the group that each queue's kinds name, unless it is given one", async (t) => {
    const { client, queue } = setup(t);
    const kinds = [kind(queue, { group: "g", resultTtlSeconds: 60 }), kind(`${queue}-out`, { group: "h", resultTtlSeconds: 60 })];
    const handlers = kinds.map((definition) => definition.handle((job) => job.group));
    const handles = await Promise.all(kinds.map((definition) => client.enqueue(definition, 1)));
    void client.workerFor(handlers, { from: "earliest" }).run();
    void client.workerFor("audit", handlers, { from: "earliest" }).run();
    assert.deepEqual(await Promise.all([handles[0].result(), client.job(kinds[1], handles[1].id).result({ timeoutMs: 100_000 })]), ["g", "h"]);
    assert.deepEqual([await handles[0].state(), await handles[0].result("audit")], ["completed", "audit"]);
  });

  it("has no default group, and refuses two for one queue", async (t) => {
    const { client, queue } = setup(t);
    const [g, h, none] = ["g", "h", undefined].map((group, n) => kind(queue, { name: `k${n}`, group }).handle(() => {}));
    assert.throws(() => client.workerFor([g, h]), { name: "InvalidError", message: /name the groups "g" and "h"/ });
    assert.throws(() => client.workerFor([g, none]), { name: "InvalidError", message: /the kind "k2" has no group/ });
    client.workerFor("g", [g, h, none]);
    const handle = client.job(kind(queue), "id");
    for (const call of [handle.state(), handle.progress(), handle.result()]) await assert.rejects(call, { name: "InvalidError", message: /set group/ });
  });

  it("logs each unknown kind once", async (t) => {
    const { client, queue, logs, to } = setup(t);
    await Promise.all(["x", "y", "x", "y"].map((name, n) => client.enqueue(kind(queue, { name, partition: String }), n)));
    void client.workerFor("g", [kind(queue).handle(() => {})], { concurrency: 4 }).run();
    await until(() => to("ack").flatMap(({ body }) => body.acknowledgments).length >= 4);
    assert.deepEqual(logs.filter((line) => line.includes(queue)).map((line) => /the kind "(.)"/.exec(line)[1]).sort(), ["x", "y"]);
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
    for (const settings of [{ name: "" }, { retries: 3 }, { schema: {} }, { group: "" }, { debounce: { name: String, delay: 5 } }]) {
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
    const [first, ...later] = to("jobs/read").flatMap(({ body }) => body.jobs).filter(({ transactionId }) => transactionId === "late");
    const common = { queue, kind: "a", transactionId: "late", consumerGroup: "g" };
    assert.deepEqual([first, later[0]], [{ ...common, key: "acme" }, { ...common, partition: late.partition, result: true }]);
  });

  it("belongs to one kind", async (t) => {
    const { client, queue } = setup(t);
    const [bill, ship, remind] = ["bill", "ship", "remind"].map((name) => kind(queue, { name, group: "g", resultTtlSeconds: 60 }));
    for (const definition of [bill, ship]) await client.enqueue(definition, 1, { id: "7" });
    assert.equal(await client.job(remind, "7").cancel(), null);
    void client.workerFor([bill.handle(() => 2n ** 60n), ship.handle(() => {})]).run();
    assert.deepEqual([await client.job(bill, "7").result(), await client.job(ship, "7").result()], [2n ** 60n, null]);
  });

  it("shows its progress, and is replaced while an earlier job of its name runs", async (t) => {
    const [{ client, queue }, running] = [setup(t), gate()];
    const unique = kind(queue, { group: "g", unique: () => "u", resultTtlSeconds: 60 });
    const first = await client.enqueue(unique, 1);
    void client.workerFor([unique.handle((job) => (job.progress({ done: 1 }), running.opened.then(() => job.data)))]).run();
    try {
      await until(async () => (await first.progress())?.done === 1);
      const [second, third] = await Promise.all([2, 3].map((n) => client.enqueue(unique, n)));
      assert.deepEqual([await second.state(), await third.progress()], ["replaced", undefined]);
      await assert.rejects(second.result(), { name: "JobFailedError", code: "replaced" });
      running.open();
      assert.deepEqual([await first.result(), await third.result()], [1, 3]);
    } finally {
      running.open();
    }
  });

  it("continues from its checkpoint after a replay, unless that is fresh", async (t) => {
    const { client, queue } = setup(t);
    const [failing, seen] = [kind(queue, { group: "g" }), []];
    const handle = await client.enqueue(failing, 1);
    const fail = async (job) => {
      seen.push(await job.lastCheckpoint());
      await job.checkpoint(seen.length);
      throw new DeadLetter("again");
    };
    void client.workerFor([failing.handle(fail)]).run();
    const one = async (options) => client.deadLetters.replay((await client.deadLetters.list(queue))[0].id, options);
    const all = (options) => client.deadLetters.replayAll(queue, options);
    await stateIs(handle, "failed");
    for (const [replay, options] of [[one, {}], [one, { fresh: true }], [one, { fresh: true, payload: 2 }], [all, { fresh: false }], [all, { fresh: true }]]) {
      await replay(options);
      await stateIs(handle, "failed");
    }
    assert.deepEqual(seen, [undefined, 1, undefined, undefined, 4, undefined]);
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
    for (const handle of handles) await assert.rejects(handle.result("g"), { name: "JobFailedError", code: "failed", message: /^(typo|other)$/ });
    assert.equal(await handles[0].state("g"), "failed");
    const letters = await client.deadLetters.list(queue, { error: "typo", where: "data.n = 0" });
    await client.deadLetters.replay(letters[0].id, { payload: { n: 7 } });
    assert.deepEqual([letters.length, await handles[0].result("g"), await handles[0].state("g")], [1, 7, "completed"]);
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

describe("the reads of handles", limits, () => {
  /** A broker that holds each long poll. A job has ended if its ID is in `ended`. */
  function holding(t) {
    const [ended, open] = [new Set(), { now: 0, most: 0 }];
    const intercept = async ({ path, body, signal }) => {
      if (path !== "jobs/read") return undefined;
      open.most = Math.max(open.most, ++open.now);
      const hasEnded = ({ transactionId }) => ended.has(transactionId);
      await until(() => body.waitMs === 0 || signal.aborted || body.jobs.some(hasEnded));
      open.now -= 1;
      signal.throwIfAborted();
      return Response.json({ jobs: body.jobs.map((job) => ({ status: 200, state: "waiting", ended: hasEnded(job), result: job.transactionId })) });
    };
    return { ...setup(t, { intercept }), ended, open };
  }

  it("share five requests, and reach the waits that no long poll has room for", async (t) => {
    const { client, queue, to, ended, open } = holding(t);
    const ids = range(1500).map(String);
    const results = ids.map((id) => client.job(queue, id).result("g"));
    const readsOf = (id) => to("jobs/read").filter(({ body }) => body.jobs.some(({ transactionId }) => transactionId === id)).length;
    await until(() => readsOf("1499") > 0);
    ended.add("1499").add("new");
    assert.deepEqual([await results[1499], await client.job(queue, "new").result("g"), await client.job(queue, "0").state("g")], ["1499", "new", "waiting"]);
    assert.equal(to("jobs/read").filter(({ body }) => body.waitMs > 0).length, 4);
    for (const id of ids) ended.add(id);
    assert.deepEqual(await Promise.all(results), ids);
    assert.deepEqual([open.most, Math.max(...to("jobs/read").map(({ body }) => body.jobs.length))], [5, 200]);
  });

  it("end a long poll when its last wait has timed out", async (t) => {
    const { client, queue, open } = holding(t);
    await client.job(queue, "id").state("g");
    await assert.rejects(client.job(queue, "id").result("g", { timeoutMs: 50 }), NoResultError);
    await until(() => open.now === 0);
  });

  it("fail a state at the client's timeout, while a wait outlasts the outage", async (t) => {
    let isDown = true;
    const { client, queue } = setup(t);
    const { client: reader } = setup(t, { timeoutMs: 300, intercept: () => (isDown ? refuse(503) : undefined) });
    const stored = kind(queue, { group: "g", resultTtlSeconds: 60 });
    const { id } = await client.enqueue(stored, 1);
    const result = reader.job(stored, id).result();
    await Promise.all(range(300).map(() => assert.rejects(reader.job(stored, id).state(), UnavailableError)));
    isDown = false;
    void client.workerFor([stored.handle((job) => job.data)]).run();
    assert.equal(await result, 1);
  });
});

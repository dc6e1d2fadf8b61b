// Enqueues of jobs, alone and in transactions.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { defineJob, ForbiddenError, FullError } from "queen-client";
import { makeJob, RecordingClient, writesOf } from "queen-client/testing";
import { work } from "./host.mjs";
import { gate, limits, loseFirst, payloads, range, refuse, setup, stored, until } from "./support.mjs";

const HOUR_MS = 3_600_000;
const kind = (queue, settings) => defineJob({ name: "a", queue, ...settings });
const byTenant = { key: (data) => data.tenant };
const inOrder = { partition: () => "p" };
const schemaOf = (validate) => ({ "~standard": { version: 1, vendor: "test", validate } });
const doubling = (value) => (typeof value.n === "number" ? { value: value.n * 2 } : { issues: [{ message: "not a number", path: [{ key: "n" }] }] });
const sentJobs = (to) => to("jobs/enqueue").flatMap(({ body }) => body.jobs);

describe("enqueue", limits, () => {
  it("creates the queue, and keeps the order and the payloads of calls that share a request", async (t) => {
    const { client, queue, requests } = setup(t);
    const [ordered, data] = [kind(queue, { ...byTenant, ...inOrder }), { tenant: "acme" }];
    const handles = await Promise.all(range(50).map((n) => client.enqueue(ordered, Object.assign(data, { n }))));
    assert.deepEqual([requests.map(({ path }) => path), handles[0].partition], [["/health", "jobs/enqueue"], "acme/p"]);
    assert.deepEqual((await stored(queue)).map(({ data, headers }) => [data.n, headers.kind]), range(50).map((n) => [n, "a"]));
    assert.equal((await client.request("GET", `/api/v1/resources/queues/${queue}`)).options.unorderedSpread, true);
  });

  it("sends the fields as they are", async (t) => {
    const [{ client, queue, to }, at] = [setup(t), new Date("2040-01-01")];
    const debounce = { name: () => "d", delayMs: HOUR_MS };
    const { id } = await client.enqueue(kind(queue), 1);
    await client.enqueue(kind(queue, { key: () => "acme", unique: () => "u", id: () => "7" }), 1);
    await client.enqueue(kind(queue, { debounce }), 1);
    await client.enqueue(kind(queue, { debounce }), 1, { at });
    await client.enqueue(kind(queue, { debounce: { ...debounce, maxWaitMs: 5 } }), 1, { delayMs: 2 * HOUR_MS });
    await client.schedule(kind(queue, { debounce, id: () => "7" }), 1, { name: "yearly", cron: "0 0 1 7 *", timezone: "UTC" });
    const keys = sentJobs(to).map(({ idempotencyKey }) => idempotencyKey);
    const expected = [
      {},
      { key: "acme", unique: "u", transactionId: "7" },
      { debounce: "d", delayMs: HOUR_MS },
      { debounce: "d", deliverAt: at.toISOString() },
      { debounce: "d", delayMs: 2 * HOUR_MS, maxWaitMs: 5 },
      { schedule: "yearly", cron: "0 0 1 7 *", timezone: "UTC" },
    ];
    assert.deepEqual(sentJobs(to), expected.map((fields, n) => ({ queue, kind: "a", payload: 1, idempotencyKey: keys[n], ...fields })));
    assert.deepEqual([keys[0], new Set(keys).size], [id, expected.length]);
    await assert.rejects(client.enqueue(kind(queue), 1, { delayMs: NaN }), /"delayMs" is NaN/);
    await assert.rejects(client.enqueue(kind(queue, { ...inOrder, unique: () => "u" }), 1), /cannot be unique/);
  });

  it("reports a duplicate, but not a repeated request", async (t) => {
    for (const options of [{ id: "same" }, { id: "same", delayMs: HOUR_MS }]) {
      const { client, queue } = setup(t, { intercept: loseFirst(/^jobs\/enqueue/) });
      const duplicates = [];
      for (const name of ["a", "a", "b"]) duplicates.push((await client.enqueue(kind(queue, { name }), 1, options)).duplicate);
      assert.deepEqual(duplicates, [false, true, false]);
    }
  });

  it("waits only for the jobs that it must follow", async (t) => {
    const held = gate();
    const { client, queue, to } = setup(t, { intercept: ({ text }) => (text?.includes('"payload":"first"') ? held.opened : undefined) });
    const kinds = [kind(queue, inOrder), kind(queue, { unique: () => "u" }), kind(queue, { id: () => "7" }), kind(queue)];
    const first = kinds.map((definition) => client.enqueue(definition, "first"));
    await until(() => to("jobs/enqueue").length === 1);
    const second = kinds.map((definition) => client.enqueue(definition, "second"));
    await second[3];
    held.open();
    await Promise.all([...first, ...second]);
    assert.deepEqual(to("jobs/enqueue").map(({ body }) => body.jobs.length), [4, 1, 3]);
  });

  it("refuses a key until the queue has a separator, and then uses that", async (t) => {
    const { client, queue } = setup(t);
    // A slash as the separator would change what this limit covers, so the queue gets none.
    await client.push(queue, 1, { partition: "eu/p" });
    await client.configureKeys(queue, { maxInFlight: 8 });
    await assert.rejects(client.enqueue(kind(queue, byTenant), { tenant: "acme" }), { name: "InvalidError", message: /separator/ });
    await client.configureKeys(queue, { separator: ":" });
    assert.match((await client.enqueue(kind(queue, byTenant), { tenant: "a/b" })).partition, /^a\/b:spread-normal-/);
    await assert.rejects(client.enqueue(kind(queue, byTenant), { tenant: "a:b" }), { name: "InvalidError" });
    await assert.rejects(client.enqueue(kind(queue, byTenant), {}), /gives no key/);
  });

  it("does not fail a job for another one's forbidden partition", async (t) => {
    const { client, queue } = setup(t, { intercept: ({ body }) => (body?.jobs?.some(({ key }) => key === "other") ? refuse(403) : undefined) });
    const [other, own] = await Promise.allSettled(["other", "acme"].map((tenant) => client.enqueue(kind(queue, byTenant), { tenant })));
    assert.deepEqual([other.reason instanceof ForbiddenError, own.status], [true, "fulfilled"]);
  });

  it("stores as many unordered jobs as a cap has room for", async (t) => {
    const { client, queue } = setup(t);
    await client.configure(queue, { preset: "jobs" });
    await client.limitKey(queue, "acme", { maxBacklog: 3 });
    // Jobs with one ID share a partition, and those of different kinds need no order.
    const results = await Promise.allSettled(range(5).map((n) => client.enqueue(kind(queue, { name: `k${n}`, key: () => "acme" }), n, { id: "7" })));
    assert.deepEqual(results.map(({ reason }) => reason instanceof FullError), [false, false, false, true, true]);
  });

  it("is withdrawn by its signal", async (t) => {
    const [{ client, queue }, controller] = [setup(t), new AbortController()];
    const withdrawn = client.enqueue(kind(queue), 1, { signal: controller.signal });
    controller.abort();
    await assert.rejects(withdrawn, { name: "AbortError" });
    await client.enqueue(kind(queue), 2);
    assert.deepEqual(await payloads(queue), [2]);
  });

  it("is awaited by ready and by close", async (t) => {
    const { client, queue } = setup(t, { bufferSize: 1 });
    void client.enqueue(kind(queue), 1);
    await client.ready();
    assert.deepEqual(await payloads(queue), [1]);
    void client.enqueue(kind(`${queue}-out`, { schema: schemaOf(async (value) => ({ value })) }), 2);
    await client.close();
    assert.deepEqual(await payloads(`${queue}-out`), [2]);
    await assert.rejects(client.enqueue(kind(queue), 3), /is closed/);
  });

  it("obeys what middleware has changed", async (t) => {
    const seen = [];
    const push = (message, next) => {
      seen.push(structuredClone(message));
      Object.assign(message, { queue: `${message.queue}-out`, key: "globex", data: 2, headers: { ...message.headers, user: "ada" } });
      return next();
    };
    const { client, queue } = setup(t, { middleware: [{ push }] });
    const handle = await client.enqueue(kind(queue, { key: () => "acme" }), 1);
    assert.deepEqual(seen, [{ queue, key: "acme", partition: "", data: 1, headers: { kind: "a" } }]);
    const [{ data, headers, partition }] = await stored(`${queue}-out`, "g");
    assert.deepEqual([data, headers, partition.split("/")[0], await handle.state("g")], [2, { kind: "a", user: "ada" }, "globex", "running"]);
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

  it("keeps its place while an asynchronous schema checks it", async (t) => {
    const [{ client, queue }, checked] = [setup(t), gate()];
    const kinds = [kind(queue, { ...inOrder, schema: schemaOf((value) => checked.opened.then(() => ({ value }))) }), kind(queue, inOrder)];
    const [calls, writes] = [kinds.map((definition, n) => client.enqueue(definition, n)), client.transaction()];
    kinds.forEach((definition, n) => writes.enqueue(definition, n + 2));
    await client.enqueue(kind(`${queue}-out`), 0);
    checked.open();
    await Promise.all(calls);
    await client.commit(writes);
    assert.deepEqual(await payloads(queue), range(4));
  });

  it("runs a debounced job at its longest wait", async (t) => {
    const { client, queue } = setup(t);
    const debounced = kind(queue, { debounce: { name: () => "n", delayMs: 2000, maxWaitMs: 2500 } });
    await until(async () => (await client.enqueue(debounced, 1)) && (await payloads(queue)).length > 0);
  });

  it("keeps a schedule of one name for each customer and each partition", async (t) => {
    const [{ client, queue }, recording] = [setup(t), new RecordingClient()];
    const cases = [[byTenant, "x"], [byTenant, "y"], [byTenant, "x"], [inOrder], [{ name: "b" }]];
    const keysOf = (target) => Promise.all(cases.map(([settings, tenant]) => target.schedule(kind(queue, settings), { tenant }, { name: "yearly", cron: "0 0 1 7 *" })));
    const keys = await keysOf(client);
    assert.deepEqual([keys.slice(2), await keysOf(recording)], [[keys[0], "p/yearly", "yearly"], keys]);
    for (const key of keys.slice(1)) assert.equal(await client.timers.cancel(queue, key), true);
  });

  it("refuses what a cluster's version lacks or would ignore", async (t) => {
    let clusterVersion = 14;
    const old = ({ path }) => (path === "/health" ? Response.json({ raft: { kinds: 15, clusterVersion } }) : undefined);
    const { client, queue, requests } = setup(t, { intercept: old });
    const refused = (calls) => Promise.all(calls.map((call) => assert.rejects(call, { name: "InvalidError", code: "cluster_version", mayHaveTakenEffect: false })));
    const jobs = client.transaction();
    jobs.enqueue(kind(queue), 1);
    const handle = client.job(kind(queue), "id");
    await refused([client.commit(jobs), handle.cancel(), handle.state("g"), handle.result("g")]);
    await refused([client.deadLetters.replay("id", { fresh: true }), client.deadLetters.replayAll(queue, { fresh: true })]);
    const before = requests.length;
    await refused(range(20).map((n) => client.enqueue(kind(queue), n)));
    assert.deepEqual([requests.length - before, requests.filter(({ path }) => path !== "/health")], [1, []]);
    clusterVersion = 15;
    assert.equal((await client.commit(jobs)).jobs.length, 1);
  });
});

describe("an enqueue in a transaction", limits, () => {
  it("keeps its place among the pushes, and has the same bytes each time", async (t) => {
    const [{ client, queue }, ids] = [setup(t), []];
    for (const index of range(2)) {
      const writes = client.transaction();
      writes.enqueue(kind(queue, inOrder), 1);
      writes.push(queue, 2, { partition: "p" });
      writes.enqueue(kind(queue, inOrder), 3);
      ids.push((await client.commit(writes, { idempotencyKey: queue })).jobs.map(({ id }) => id));
      assert.deepEqual([await payloads(queue), ids[index]], [[1, 2, 3], ids[0]], `commit ${index}`);
    }
  });

  it("has a handle, and is skipped if it is a duplicate", async (t) => {
    const { client, queue } = setup(t);
    const [plain, debounced] = [kind(queue, { group: "g" }), kind(queue, { group: "g", debounce: { name: () => "d", delayMs: HOUR_MS } })];
    await client.enqueue(plain, 0, { id: "old" });
    const writes = client.transaction();
    for (const id of ["old", "new"]) writes.enqueue(plain, 1, { id });
    for (const id of ["first", "last"]) writes.enqueue(debounced, 1, { id });
    writes.put("test", queue, 1, { forever: true, guard: await client.locks.acquire(queue, { ttlSeconds: 300 }) });
    const { jobs } = await client.commit(writes);
    assert.deepEqual(await Promise.all(jobs.map(async (job) => [job.id, job.duplicate, await job.state()])), [
      ["old", true, "waiting"],
      ["new", false, "waiting"],
      ["first", false, "replaced"],
      ["last", false, "scheduled"],
    ]);
    assert.deepEqual(await client.commit(client.transaction()), { jobs: [] });
  });

  it("lets a job complete if one of its children exists", async (t) => {
    const test = setup(t);
    const child = kind(`${test.queue}-out`, { ...inOrder, id: String });
    await Promise.all([test.client.enqueue(child, 1), test.client.push(test.queue, 0)]);
    await work(test, 1, (job) => range(3).forEach((n) => job.enqueue(child, n)));
    assert.deepEqual(await payloads(child.queue), [1, 0, 2]);
  });
});

describe("a recording client", limits, () => {
  it("lists jobs as writesOf does, and refuses to read", async () => {
    const [client, job, at] = [new RecordingClient(), makeJob(0), new Date("2030-01-01")];
    const [ordered, unique] = [kind("q", { ...byTenant, ...inOrder }), kind("q", { unique: () => "u" })];
    const calls = [[ordered, { id: "1" }], [ordered, { id: "2", delayMs: 5 }], [ordered, { id: "3", at }], [unique, { id: "4" }]];
    for (const [definition, options] of calls) {
      await client.enqueue(definition, { tenant: "acme" }, options);
      job.enqueue(definition, { tenant: "acme" }, options);
    }
    client.transaction().enqueue(ordered, { tenant: "uncommitted" });
    const common = { kind: "a", queue: "q", key: "acme", partition: "acme/p", payload: { tenant: "acme" } };
    assert.deepEqual(client.enqueued.slice(0, 3), [{ ...common, id: "1" }, { ...common, id: "2", delayMs: 5 }, { ...common, id: "3", at }]);
    assert.deepEqual([client.enqueued[3].unique, writesOf(job).enqueued, writesOf(job).pushes], ["u", client.enqueued, []]);
    assert.equal((await client.enqueue(unique, 1)).id, client.enqueued[4].id);
    await assert.rejects(client.job(ordered, "1").state("g"), /use startBroker/);
  });
});

// Rules R1 to R7 and P1 to P6 of docs/internals/client-libraries.md.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import * as queen from "queen-client";
import { gate, limits, lose, payloads, range, refuse, setup, until, url } from "./support.mjs";

const { Client, InvalidError, UnavailableError } = queen;
const TWO = ["http://a.invalid", "http://b.invalid"];

describe("requests", limits, () => {
  it("skips a URL until its Retry-After", async (t) => {
    const refusals = [refuse(503, undefined, { "retry-after": "3600" }), refuse(503)];
    // A slow push starts a probe.
    const intercept = ({ path }) => (path === "push" ? refusals.shift() : refuse(503));
    const { client, queue, to } = setup(t, { urls: TWO, intercept });
    await client.push(queue, 1);
    assert.deepEqual(to("push").map(({ host }) => host[0]), ["a", "b", "b"]);
  });

  it("abandons an attempt that gets no response", async (t) => {
    const hang = ({ signal }) => new Promise((_, reject) => (signal.aborted ? reject(signal.reason) : (signal.onabort = reject)));
    const intercept = (request) => (request.host === "a.invalid" ? hang(request) : Response.json({ ok: true }));
    const { client } = setup(t, { urls: TWO, intercept, attemptTimeoutMs: 50 });
    assert.deepEqual(await client.request("GET", "/health"), { ok: true });
  });

  it("says whether a call that gave up may have taken effect", async (t) => {
    const refused = () => Promise.reject(new TypeError("fetch failed", { cause: { code: "ECONNREFUSED" } }));
    const check = async (intercept, isUnknown) => {
      const { client, queue, requests } = setup(t, { intercept, timeoutMs: 1000 });
      const error = await client.push(queue, 1).catch((error) => error);
      assert.ok(error instanceof UnavailableError);
      assert.equal(error.mayHaveTakenEffect, isUnknown && requests.length > 0);
    };
    await Promise.all([check(refused, false), check(() => refuse(429), false), check(() => refuse(503), true)]);
  });

  it("fetches one token for concurrent calls, and gives up if a fresh one is refused", async (t) => {
    let [fetched, valid] = [0, "Bearer t1"];
    const intercept = ({ token }) => (token === valid ? Response.json({}) : refuse(401));
    const { client } = setup(t, { intercept, token: async () => `t${++fetched}\n` });
    const calls = () => Promise.all(range(5).map(() => client.request("GET", "/health")));
    await calls();
    valid = "Bearer t2";
    await calls();
    assert.equal(fetched, 2);
    valid = "none";
    await assert.rejects(client.request("GET", "/health"), queen.UnauthorizedError);
    assert.equal(fetched, 3);
  });

  it("calls a token callback again after it has failed", async (t) => {
    const tokens = [() => Promise.reject(new Error("down")), () => "line\nbreak", () => "good"];
    const { client, queue, requests } = setup(t, { token: () => tokens.shift()() });
    await client.push(queue, 1);
    assert.deepEqual(requests.map(({ token }) => token), ["Bearer good"]);
  });

  it("repeats a raw write only if it is idempotent", async (t) => {
    const intercept = (request) => (request.path === "configure" && to("configure").length <= 2 ? lose(request) : undefined);
    const { client, queue, to } = setup(t, { intercept });
    const call = (idempotent) => client.request("POST", "/api/v1/configure", { body: { queue }, idempotent });
    await assert.rejects(call(undefined), { name: "UnavailableError", mayHaveTakenEffect: true });
    assert.equal(to("configure").length, 1);
    assert.equal((await call(true)).configured, true);
  });

  it("refuses bad arguments without a request", async (t) => {
    const { client, requests } = setup(t);
    const calls = [
      () => new Client([]),
      () => new Client("localhost:6632"),
      () => new Client(url, { batchSize: 0 }),
      () => new Client(url, { token: "secret" }),
      () => new queen.Retry(NaN),
      () => client.push("", 1),
      () => client.push("q", undefined),
      () => client.push("q", NaN),
      () => client.push("q", 1, "partition"),
      () => client.push("q", 1, { partition: "\ud800" }),
      () => client.push("q", 1, { headers: { Type: "a" } }),
      () => client.push("q", 1, { headers: { type: 1 } }),
      () => client.push("q", 1, { headers: new Map([["type", "a"]]) }),
      () => client.worker("..", "g", () => {}),
      () => client.worker("q", "g", () => {}, { concurrency: 0 }),
      () => client.worker("q", "g", () => {}, { from: "oldest" }),
      () => client.configure("q", { retryLimit: NaN }),
      () => client.kv.put("n", "k", 1, {}),
      () => client.kv.put("n", "k", 1, { forever: true, expect: NaN }),
      () => client.timers.schedule("q", "k", 1, { delayMs: 1, cron: "@daily" }),
      () => client.request("GET", "health"),
    ];
    for (const call of calls) await assert.rejects(async () => call(), InvalidError, String(call));
    assert.equal(requests.length, 0);
  });
});

describe("pushes", limits, () => {
  it("sends a lone push without a timer", async (t) => {
    const { client, queue, requests } = setup(t);
    const pushed = client.push(queue, 1);
    for (let tick = 0; tick < 20; tick++) await null;
    assert.equal(requests.length, 1);
    assert.equal((await pushed).offset, 0);
  });

  it("shares requests within their limits, and keeps the order", async (t) => {
    const { client, queue, requests } = setup(t, { batchSize: 100 });
    const pushed = await Promise.all(range(250).map((n) => client.push(queue, n)));
    assert.deepEqual(pushed.map(({ offset }) => offset), range(250));
    await Promise.all(range(3).map(() => client.push(queue, "x".repeat(400_000))));
    assert.deepEqual(requests.map(({ body }) => body.items.length), [100, 100, 50, 2, 1]);
  });

  it("has two requests in flight, and a partition in only one", async (t) => {
    const { open, opened } = gate();
    const { client, queue, requests } = setup(t, { intercept: () => opened });
    const pushes = [];
    for (const partition of "aabc") {
      pushes.push(client.push(queue, partition, { partition }));
      await turn();
    }
    const sent = requests.map(({ body }) => body.items.map((item) => item.payload));
    open();
    assert.deepEqual(sent, [["a"], ["b"]]);
    await Promise.all(pushes);
  });

  it("sends each message alone if batching is off", async (t) => {
    const { open, opened } = gate();
    const { client, queue, requests } = setup(t, { intercept: () => opened, batchSize: 1 });
    const pushes = [..."abcda"].map((partition) => client.push(queue, 1, { partition }));
    await turn();
    const count = requests.length;
    open();
    assert.equal(count, 4);
    await Promise.all(pushes);
  });

  it("fails only the bad item of a refused partition", async (t) => {
    const intercept = ({ body: { items } }) =>
      items.some(({ payload }) => payload === 2) ? Response.json(items.map(() => ({ status: "error", code: "too_large" }))) : undefined;
    const { client, queue } = setup(t, { intercept });
    const pushes = range(5).map((n) => client.push(queue, n));
    await Promise.allSettled(pushes);
    await assert.rejects(pushes[2], { name: "InvalidError", code: "too_large" });
    assert.deepEqual(await payloads(queue), [0, 1, 3, 4]);
  });

  it("fails the pushes behind one with an unknown outcome, in its partition only", async (t) => {
    const { open, opened } = gate();
    const intercept = (_, count) => (count === 1 ? opened.then(() => refuse(503)) : count === 2 ? refuse(403) : undefined);
    const { client, queue, requests } = setup(t, { intercept, bufferSize: 1 });
    const pushes = [..."aab"].map((partition, n) => client.push(queue, n, { partition }));
    open();
    await Promise.allSettled(pushes);
    await assert.rejects(pushes[0], { name: "ForbiddenError", mayHaveTakenEffect: true });
    await assert.rejects(pushes[1], { name: "UnavailableError", mayHaveTakenEffect: false });
    assert.deepEqual(requests.map(({ body }) => body.items[0].payload), [0, 0, 2]);
  });

  it("makes callers wait while the buffer is full, and empties it before closing", async (t) => {
    const { open, opened } = gate();
    const { client, queue, requests } = setup(t, { intercept: () => opened, bufferSize: 2 });
    for (const n of range(5)) client.push(queue, n, { partition: `p${n}` });
    const ready = client.ready().then(() => requests.length);
    await until(() => requests.length > 0);
    await turn();
    const sizes = requests.map(({ body }) => body.items.length);
    open();
    assert.deepEqual(sizes, [2]);
    assert.equal(await ready, 3);
    await client.close();
    assert.deepEqual((await payloads(queue)).sort(), range(5));
    await assert.rejects(client.push(queue, 5), InvalidError);
  });
});

describe("a cluster whose version is too low", limits, () => {
  it("ends a worker whose commit it refuses, and fails no message", async (t) => {
    const old = () => refuse(400, { error: "upgrade", code: "cluster_version" });
    const { client, queue, to } = setup(t, { intercept: ({ path }) => (path.startsWith("transaction") ? old() : undefined) });
    await client.push(queue, 1);
    const worker = client.worker(queue, "g", (job) => {
      job.push(`${queue}-out`, 1);
      if (job.attempt > 1) worker.stop();
    });
    await assert.rejects(worker.run(), { code: "cluster_version" });
    assert.deepEqual(to("ack"), []);
  });
});

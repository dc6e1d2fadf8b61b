// Rules P5 and P7 to P9: failed, cancelled, spread, delayed and debounced pushes.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { InvalidError } from "queen-client";
import { direct, work } from "./host.mjs";
import { gate, limits, payloads, range, setup, stored, until } from "./support.mjs";

const unreachable = () => Promise.reject(new TypeError("fetch failed", { cause: { code: "ECONNREFUSED" } }));
const errorOf = (promise) => promise.then(() => assert.fail("the call succeeded"), (error) => error);

describe("a push that gives up", limits, () => {
  it("fails those behind it, so that its repetition is stored first", async (t) => {
    let isDown = true;
    const { client, queue, requests } = setup(t, { intercept: () => (isDown ? unreachable() : undefined), timeoutMs: 4000 });
    const created = errorOf(client.push(queue, "created")).finally(() => (isDown = false));
    // The pauses give "paid" a later deadline.
    await until(() => requests.length >= 5 || !isDown);
    const paid = errorOf(client.push(queue, "paid"));
    const { transactionId, mayHaveTakenEffect } = await created;
    assert.equal(mayHaveTakenEffect, false);
    assert.match((await paid).message, /an earlier push to this partition has failed/);
    await Promise.all([client.push(queue, "created", { transactionId }), client.push(queue, "paid")]);
    assert.deepEqual(await payloads(queue), ["created", "paid"]);
  });
});

describe("a cancelled push", limits, () => {
  it("is not stored if it was in the buffer, and leaves the others alone", async (t) => {
    const [{ open, opened }, controller] = [gate(), new AbortController()];
    const { client, queue, requests } = setup(t, { intercept: () => opened });
    const first = client.push(queue, 1);
    await until(() => requests.length > 0);
    const [second, third] = [errorOf(client.push(queue, 2, { signal: controller.signal })), client.push(queue, 3)];
    controller.abort();
    open();
    assert.equal(await second, controller.signal.reason);
    await assert.rejects(client.push(queue, 4, { signal: controller.signal }), { name: "AbortError" });
    await Promise.all([first, third]);
    assert.deepEqual(await payloads(queue), [1, 3]);
  });

  it("has an unknown outcome if it was sent, and is not overtaken", async (t) => {
    const [{ open, opened }, controller] = [gate(), new AbortController()];
    const { client, queue, requests } = setup(t, { intercept: (_, count) => (count === 1 ? opened : undefined) });
    const first = errorOf(client.push(queue, 1, { signal: controller.signal }));
    await until(() => requests.length > 0);
    controller.abort();
    const second = client.push(queue, 2);
    open();
    const { name, mayHaveTakenEffect, transactionId } = await first;
    assert.deepEqual([name, mayHaveTakenEffect, transactionId], ["UnavailableError", true, requests[0].body.items[0].transactionId]);
    await second;
    assert.deepEqual(await payloads(queue), [1, 2]);
  });
});

describe("spread", limits, () => {
  it("lets jobs run at once", async (t) => {
    const [test, all] = [direct(t), gate()];
    await Promise.all(range(8).map((n) => test.client.push(test.queue, n, { spread: true, transactionId: `id-${n}` })));
    let running = 0;
    const jobs = await work(test, 8, () => (++running === 8 ? all.open() : all.opened), { concurrency: 8 });
    assert.equal(new Set(jobs.map(({ partition }) => partition)).size, 8);
  });
});

describe("pushLater", limits, () => {
  it("delivers after a delay or at a time, unless it is cancelled", async (t) => {
    const test = direct(t);
    const [{ client, queue }, at] = [test, new Date(Date.now() + 300)];
    const key = await client.pushLater(queue, "never", { delayMs: 3_600_000 });
    await client.pushLater(queue, "delay", { delayMs: 300, partition: "p", headers: { type: "a" } });
    await client.pushLater(queue, "at", { at, spread: true });
    const jobs = Object.fromEntries((await work(test, 2, ({ data }) => assert.ok(Date.now() >= at, data))).map((job) => [job.data, job]));
    assert.deepEqual([jobs.delay.partition, jobs.delay.headers, test.logs], ["p", { type: "a" }, []]);
    assert.match(jobs.at.partition, /^spread-/);
    assert.equal(await client.timers.cancel(queue, key), true);
    await assert.rejects(client.pushLater(queue, 1, {}), InvalidError);
  });

  it("keeps the last message of a debounced name in each partition", async (t) => {
    const { client, queue } = direct(t);
    const push = (data, delayMs, options) => client.pushLater(queue, data, { delayMs, debounce: "index", ...options });
    const keys = [await push("a1", 3_600_000, { partition: "a" }), await push("s1", 3_600_000, { spread: true })];
    await Promise.all([push("b", 0, { partition: "b" }), push("a2", 0, { partition: "a" }), push("s2", 0, { spread: true })]);
    await until(async () => (await stored(queue)).length === 3);
    assert.deepEqual((await payloads(queue)).sort(), ["a2", "b", "s2"]);
    for (const key of keys) assert.equal(await client.timers.cancel(queue, key), false);
  });

  it("is committed with a job, only if its handler returns", async (t) => {
    const test = direct(t);
    await test.client.push(test.queue, 1);
    await work(test, 2, (job) => {
      job.pushLater(`${test.queue}-out`, job.attempt, { delayMs: 0 });
      if (job.attempt === 1) throw new Error("once");
    });
    await until(async () => (await stored(`${test.queue}-out`)).length > 0);
    assert.deepEqual(await payloads(`${test.queue}-out`), [2]);
  });

  it("is debounced within one job", async (t) => {
    const test = direct(t);
    await test.client.push(test.queue, 1);
    await work(test, 1, (job) => range(2).forEach((n) => job.pushLater(`${test.queue}-out`, n, { delayMs: 0, debounce: "index" })));
    assert.deepEqual(test.logs, []);
    await until(async () => (await stored(`${test.queue}-out`)).length > 0);
    assert.deepEqual(await payloads(`${test.queue}-out`), [1]);
  });

  it("is finished by close", async (t) => {
    const { client, queue } = direct(t);
    let key;
    void client.pushLater(queue, 1, { delayMs: 0 }).then((value) => (key = value));
    await client.close();
    await new Promise(setImmediate);
    assert.equal(typeof key, "string");
  });
});

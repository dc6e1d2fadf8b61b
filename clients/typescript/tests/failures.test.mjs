// What becomes of a job that throws, or that exceeds its time limit (rule W13).

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, it } from "node:test";
import { DeadLetter, Retry } from "queen-client";
import { direct, work } from "./host.mjs";
import { gate, limits, payloads } from "./support.mjs";

/** Runs a handler once on a queue without retries, and returns the stored error. */
async function storedError(test, handler, options) {
  await test.client.configure(test.queue, { retryLimit: 0 });
  await test.client.push(test.queue, 1);
  await work(test, 1, handler, options);
  return (await test.client.deadLetters.list(test.queue))[0]?.errorMessage;
}

describe("the stored error", limits, () => {
  const connect = () => new Error("connection refused");

  it("has the stack and the cause", async (t) => {
    const text = await storedError(direct(t), function charge() {
      throw new Error("cannot charge", { cause: connect() });
    });
    assert.match(text, /^cannot charge\n +at charge .*failures\.test\.mjs.*\ncaused by connection refused\n +at connect /s);
  });

  it("has the cause of a dead letter", async (t) => {
    const text = await storedError(direct(t), () => Promise.reject(new DeadLetter("declined", { cause: connect() })));
    assert.match(text, /^declined\ncaused by connection refused\n +at connect /);
  });

  it("has the parts of an AggregateError, and an end if causes form a cycle", async (t) => {
    const error = new AggregateError([connect()], "all failed");
    error.cause = error;
    assert.match(await storedError(direct(t), () => Promise.reject(error)), /^all failed\n.*caused by connection refused/s);
  });
});

describe("the time limit", limits, () => {
  const handlers = {
    "throws its signal's reason": (job) => once(job.signal, "abort").then(() => job.signal.throwIfAborted()),
    "asks for a retry after the signal": (job) => once(job.signal, "abort").then(() => new Retry(0)),
    "blocks the event loop": () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 150),
  };
  for (const [name, handler] of Object.entries(handlers)) {
    it(`fails a job that ${name}, and drops its writes`, async (t) => {
      const test = direct(t);
      const text = await storedError(test, (job) => (job.push(`${test.queue}-out`, 1), handler(job)), { timeLimitMs: 100 });
      assert.match(text, /^the job has run for more than 100 ms/);
      assert.deepEqual(await payloads(`${test.queue}-out`), []);
    });
  }

  it("frees the slot of a hung handler, which can add no writes afterwards", async (t) => {
    const [test, { open, opened }] = [direct(t), gate()];
    await test.client.push(test.queue, 1);
    const [hung, next] = await work(test, 2, (job) => (job.attempt === 1 ? opened : undefined), { timeLimitMs: 100 });
    assert.deepEqual([hung.signal.reason.name, next.attempt], ["TimeoutError", 2]);
    assert.throws(() => hung.push("q", 1), { name: "InvalidError" });
    assert.match(test.logs[0], /ignores its signal/);
    open();
  });
});

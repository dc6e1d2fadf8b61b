// Rule W14: the results of jobs.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { DeadLetter, JobFailedError, NoResultError } from "queen-client";
import { background, direct, fill, work } from "./host.mjs";
import { limits, payloads, range, setup } from "./support.mjs";

const KEPT = { resultTtlSeconds: 600 };

describe("a result", limits, () => {
  it("is what the handler returns, and is committed with the ack", async (t) => {
    const [test, values] = [setup(t), [{ error: "not a failure" }, null, undefined, 0]];
    const results = (await fill(test, 4)).map((pushed) => test.client.result(pushed, "g"));
    await work(test, 4, (job) => values[job.data], KEPT);
    assert.deepEqual(await Promise.all(results), values);
    assert.deepEqual(test.to("transaction").map(({ body }) => [body.operations[0].type, body.kv[0].ns]), Array(4).fill(["ack", "queen-results"]));
  });

  it("reaches many callers, who share requests", async (t) => {
    const test = setup(t);
    const pushes = await fill(test, 250);
    await work({ ...direct(t), queue: test.queue }, 250, (job) => job.data, { ...KEPT, concurrency: 50 });
    assert.deepEqual(await Promise.all(pushes.map((pushed) => test.client.result(pushed, "g"))), range(250));
    assert.ok(test.to("kv").length <= 3);
  });

  it("outlasts a retry, and is an error for a dead letter", async (t) => {
    const test = direct(t);
    await test.client.configure(test.queue, { retryLimit: 1 });
    const handlers = [(job) => (job.attempt === 1 ? assert.fail("once") : "done"), () => assert.fail("always"), () => new DeadLetter("declined")];
    const pushes = await fill(test, 3);
    background(test, (job) => handlers[job.data](job), KEPT);
    const [retried, exhausted, declined] = await Promise.allSettled(pushes.map((pushed) => test.client.result(pushed, "g")));
    assert.equal(retried.value, "done");
    assert.ok(exhausted.reason instanceof JobFailedError && declined.reason instanceof JobFailedError);
    assert.deepEqual([exhausted, declined].map(({ reason }) => reason.message.split("\n")[0]), ["always", "declined"]);
  });

  it("makes its job a dead letter at once if it can never be stored", async (t) => {
    const test = direct(t);
    const values = [NaN, { file: new ArrayBuffer(1) }, new Date(NaN), () => 1, "x".repeat(70_000), "x".repeat(2 << 20)];
    const [pushes, runs] = [await fill(test, values.length), []];
    background(test, (job) => (runs.push(job.data), job.push(`${job.queue}-out`, 1), values[job.data]), KEPT);
    for (const pushed of pushes) await assert.rejects(test.client.result(pushed, "g"), { name: "JobFailedError", message: /^the result cannot be stored: / });
    assert.deepEqual([runs.sort(), await payloads(`${test.queue}-out`)], [range(values.length), []]);
  });

  it("is not stored without resultTtlSeconds", async (t) => {
    const test = direct(t);
    const [pushed] = await fill(test, 1);
    await work(test, 1, () => "done");
    await assert.rejects(test.client.result(pushed, "g", { timeoutMs: 300 }), NoResultError);
  });
});

// The entry point queen-client/testing, and the CommonJS build.

import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { describe, it } from "node:test";
import { InvalidError } from "queen-client";
import { makeJob, startBroker, writesOf } from "queen-client/testing";
import { direct, work } from "./host.mjs";
import { limits } from "./support.mjs";

describe("makeJob", limits, () => {
  it("has the fields of a delivered job", () => {
    const controller = new AbortController();
    const job = makeJob({ at: new Date(0) }, { partition: "p", attempt: 2, headers: { type: "a" }, signal: controller.signal });
    assert.deepEqual([job.data, job.json], [{ at: "1970-01-01T00:00:00.000Z" }, '{"at":"1970-01-01T00:00:00.000Z"}']);
    assert.deepEqual([job.partition, job.attempt, job.headers, job.signal.aborted], ["p", 2, { type: "a" }, false]);
    controller.abort("why");
    assert.equal(job.signal.reason, "why");
  });

  it("validates and records the writes", () => {
    const job = makeJob(1);
    job.push("out", 2, { partition: "p" });
    job.pushLater("later", 3, { delayMs: 5 });
    job.incr("shop", "count", 1, { forever: true });
    assert.throws(() => job.push("", 1), InvalidError);
    const { pushes, keys, timers } = writesOf(job);
    assert.deepEqual(pushes, [{ queue: "out", data: 2, partition: "p", headers: {} }]);
    assert.deepEqual([keys.map(({ op, key }) => [op, key]), timers.map(({ payload, delayMs }) => [payload, delayMs])], [[["incr", "count"]], [[3, 5]]]);
    assert.throws(() => writesOf({}), InvalidError);
  });
});

describe("startBroker", limits, () => {
  it("starts a node that works until it is stopped, whatever its log level", async (t) => {
    const broker = await startBroker({ settings: { RUST_LOG: "error" } });
    t.after(broker.stop);
    const test = direct(t, { urls: broker.url });
    await test.client.push(test.queue, 1);
    assert.equal((await work(test, 1))[0].data, 1);
    await broker.stop();
    await assert.rejects(fetch(`${broker.url}/health`));
  });

  it("says why a node did not start", async () => {
    await assert.rejects(startBroker({ binary: "/nonexistent/queen" }), /set QUEEN_BIN/);
    await assert.rejects(startBroker({ settings: { JWT_ENABLED: "true" } }), /did not start.*JWT_SECRET/s);
  });
});

describe("the CommonJS build", limits, () => {
  it("has outcomes that a worker of the ES module build obeys", async (t) => {
    const [test, { DeadLetter, InvalidError: Other }] = [direct(t), createRequire(import.meta.url)("queen-client")];
    assert.notEqual(Other, InvalidError);
    await test.client.push(test.queue, 1);
    await work(test, 1, () => Promise.reject(new DeadLetter("declined")));
    assert.equal((await test.client.deadLetters.list(test.queue))[0].errorMessage, "declined");
  });
});

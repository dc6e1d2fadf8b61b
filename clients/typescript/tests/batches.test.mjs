// Batches, failure jobs, expiry and a kind's time limit, against a node.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, it } from "node:test";
import { DeadLetter, defineJob, NotFoundError } from "queen-client";
import { start } from "./host.mjs";
import { limits, loseFirst, range, setup, stored, until } from "./support.mjs";

/** `outcomes` has the `batch` of each finishing job that `serve` has run. */
function batches(t, options) {
  const test = setup(t, options);
  const kind = (name, settings) => defineJob({ name, queue: test.queue, group: "g", ...settings });
  const [done, part, outcomes] = [kind("done", { resultTtlSeconds: 60 }), kind("part"), []];
  const finishing = done.handle((job) => (outcomes.push(job.batch), job.batch.completed));
  const serve = (handlers, more) => void test.client.workerFor([finishing, ...handlers], { concurrency: 4, leaseSeconds: 300, ...more }).run();
  const finished = async () => (await until(() => outcomes.length > 0), outcomes);
  return { ...test, kind, done, part, serve, finished };
}

const outcome = (reason, total, counts) => ({ reason, total, pending: 0, completed: 0, failed: 0, cancelled: 0, ...counts });

describe("a batch", limits, () => {
  it("finishes at once without parts, and is then a duplicate", async (t) => {
    const { client, done, serve, finished } = batches(t);
    await assert.rejects(client.batchOf(done, "b").counts(), NotFoundError);
    const batch = await client.batch(done, 1, { id: "b" }, () => {});
    serve([]);
    assert.deepEqual([batch.duplicate, await batch.job.result(), await finished()], [false, 0, [outcome("done", 0)]]);
    assert.equal((await client.batch(done, 1, { id: "b" }, () => {})).duplicate, true);
  });

  it("is no duplicate after the response to its seal is lost", async (t) => {
    const lose = loseFirst(/^jobs\/batch$/);
    const { client, queue, done, part, to } = batches(t, { intercept: (request) => (request.body?.batch?.seal ? lose(request) : undefined) });
    const batch = await client.batch(done, 1, { id: "b" }, (batch) => batch.enqueue(part, 1, { id: "p" }));
    assert.deepEqual([batch.duplicate, to("jobs/batch").length, await batch.job.state()], [false, 3, "scheduled"]);
    assert.deepEqual(await batch.counts(), { state: "sealed", ...outcome(null, 1, { pending: 1 }) });
    assert.equal((await client.findJob(queue, "p"))[0].batch.transactionId, "b");
  });

  it("lists and replays only its own dead letters, in each queue", async (t) => {
    const { client, queue, kind, done, part, serve, finished } = batches(t);
    const far = kind("far", { queue: `${queue}-far` });
    const outsider = await client.enqueue(part, 1, { id: "outsider" });
    await client.batch(done, 1, { id: "b" }, (batch) => Promise.all([batch.enqueue(part, 1, { id: "near" }), batch.enqueue(far, 2, { id: "far" })]));
    let [isBroken, repaired] = [true, 0];
    const handle = () => (isBroken ? Promise.reject(new DeadLetter("broken")) : (repaired += 1));
    serve([part.handle(handle), far.handle(handle)]);
    assert.deepEqual(await finished(), [outcome("done", 2, { failed: 2 })]);
    await until(async () => (await outsider.state()) === "failed");
    const [batch, ids] = [client.batchOf(done, "b"), []];
    for await (const letter of batch.deadLetters()) ids.push(letter.transactionId);
    isBroken = false;
    assert.deepEqual([ids.sort(), await batch.replay()], [["far", "near"], 2]);
    await until(() => repaired === 2);
    assert.deepEqual([(await batch.counts()).failed, await outsider.state()], [2, "failed"]);
  });

  it("tells its producer and its finishing job of a cancel", async (t) => {
    const { client, done, part, serve, finished } = batches(t);
    const fill = async (batch) => {
      for (const n of range(501)) await batch.enqueue(part, n, { id: `p${n}` });
      assert.equal((await batch.cancel()).reason, "cancelled");
      await until(async () => (await batch.counts()).state === "finished");
    };
    await assert.rejects(client.batch(done, 1, { id: "b" }, fill), { code: "batch_ended" });
    serve([]);
    assert.deepEqual(await finished(), [outcome("cancelled", 500, { cancelled: 500 })]);
  });

  it("finishes at its deadline if it is never sealed", async (t) => {
    const { client, done, serve, finished } = batches(t);
    await assert.rejects(client.batch(done, 1, { id: "b", deadlineMs: 200 }, () => Promise.reject(new Error("crash"))), /crash/);
    serve([]);
    assert.deepEqual(await finished(), [outcome("deadline", 0)]);
  });
});

describe("a handler", limits, () => {
  it("adds parts with its checkpoint and its commit, but not with an enqueue", async (t) => {
    const { client, kind, done, part, serve, finished } = batches(t);
    const parent = kind("parent");
    await client.batch(done, 1, { id: "b" }, (batch) => batch.enqueue(parent, 1, { id: "p" }));
    const split = async (job) => {
      job.addPart(part, 1);
      await job.checkpoint(1);
      job.addPart(part, 2, { id: "named" });
      job.enqueue(part, 3);
    };
    serve([parent.handle(split), part.handle(() => {})]);
    assert.deepEqual(await finished(), [outcome("done", 3, { completed: 3 })]);
  });

  it("of a batch worker adds a part for each of its jobs", async (t) => {
    const { client, queue, kind, done, part, serve, finished } = batches(t);
    const parent = kind("parent", { queue: `${queue}-parents`, partition: () => "p" });
    await client.batch(done, 1, { id: "b" }, (batch) => Promise.all(range(3).map((n) => batch.enqueue(parent, n, { id: `p${n}` }))));
    void client.batchWorker(parent.queue, "g", (jobs) => jobs.forEach((job) => job.addPart(part, job.data))).run();
    serve([part.handle(() => {})]);
    assert.deepEqual(await finished(), [outcome("done", 6, { completed: 6 })]);
  });

  it("builds a batch across checkpoints and attempts", async (t) => {
    const { client, queue, kind, done, part, serve, finished } = batches(t);
    await client.configure(queue, { preset: "jobs", retryDelay: 1 });
    const planner = kind("planner");
    await client.enqueue(planner, 1);
    const plan = (job) => job.openBatch(done, 1, { id: "b" }, async (batch) => {
      for (let n = (await job.lastCheckpoint()) ?? 0; n < 4; n++) {
        batch.enqueue(part, n, { id: `p${n}` });
        if (n === 2 && job.attempt === 1) throw new Error("crash");
        await job.checkpoint(n + 1);
      }
    });
    serve([planner.handle(plan), part.handle(() => {})]);
    assert.deepEqual(await finished(), [outcome("done", 4, { completed: 4 })]);
  });

  it("leaves no part of a run that middleware has repeated", async (t) => {
    const { client, kind, done, part, serve, finished } = batches(t, { middleware: [{ handle: (_, next) => next().catch(() => next()) }] });
    const planner = kind("planner");
    await client.enqueue(planner, 1);
    let runs = 0;
    const plan = async (job) => {
      await job.openBatch(done, 1, { id: "b" }, (batch) => range(++runs === 1 ? 5 : 1).forEach((n) => batch.enqueue(part, n, { id: `p${n}` })));
      if (runs === 1) throw new Error("again");
    };
    serve([planner.handle(plan), part.handle(() => {})]);
    assert.deepEqual(await finished(), [outcome("done", 1, { completed: 1 })]);
  });

  it("knows when a delayed job was enqueued", async (t) => {
    const { client, part, serve } = batches(t);
    await client.enqueue(part, 1, { delayMs: 300 });
    const job = await new Promise((resolve) => serve([part.handle(resolve)]));
    assert.ok(job.createdAt - job.enqueuedAt >= 250, `${job.enqueuedAt.toISOString()} and ${job.createdAt.toISOString()}`);
  });
});

describe("a kind", limits, () => {
  it("has a failure job for a dead letter, and for a job that has expired", async (t) => {
    const { client, queue, kind, serve } = batches(t);
    const [failed, failures] = [kind("failed"), {}];
    const [broken, hasty] = [kind("broken", { onFailure: failed }), kind("hasty", { onFailure: failed, expiryMs: 1 })];
    await client.enqueue(hasty, "late");
    const expiredAt = Date.now() + 2;
    await client.enqueue(broken, "wrong");
    await until(() => Date.now() > expiredAt);
    serve([broken.handle(() => new DeadLetter("declined")), hasty.handle(() => {}), failed.handle((job) => (failures[job.data] = job.failure))]);
    await until(() => failures.late && failures.wrong);
    const ids = Object.fromEntries((await client.deadLetters.list(queue)).map(({ data, id }) => [data, id]));
    assert.deepEqual(failures, {
      late: { kind: "hasty", error: "expired", expired: true, deadLetterId: ids.late },
      wrong: { kind: "broken", error: "declined", expired: false, deadLetterId: ids.wrong },
    });
  });

  it("replaces the worker's time limit, and is named in the log", async (t) => {
    const { client, kind, serve, logs } = batches(t);
    const kinds = [kind("short", { timeLimitMs: 50 }), kind("usual"), kind("long", { timeLimitMs: 600 })];
    for (const definition of kinds) await client.enqueue(definition, 1, { id: "j" });
    serve(kinds.map((definition) => definition.handle(({ signal }) => once(signal, "abort"))), { timeLimitMs: 200 });
    for (const [name, limitMs] of [["short", 50], ["usual", 200], ["long", 600]]) {
      await until(() => logs.some((line) => line.includes(`(kind "${name}")`)));
      assert.match(logs.find((line) => line.includes(name)), new RegExp(`^queen: message "j" \\(kind "${name}"\\) of queue "[^"]*", (?!partition).* more than ${limitMs} ms`));
    }
  });

  it("loses its lease if it blocks the event loop beyond its time limit", async (t) => {
    const { client, queue, kind } = batches(t);
    await client.enqueue(kind("limited"), 1);
    const { lines } = start(t, "spinning", { queue });
    await until(() => lines().length > 0);
    let again;
    await until(async () => ([again] = await stored(queue, "g")).length > 0);
    assert.equal(again.deliveryAttempt, 2);
  });
});

// What the library sends for batches and for the options of a kind, and its test doubles. No request reaches a node.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { defineJob, FullError, InvalidError, NotFoundError } from "queen-client";
import { makeJob, RecordingClient, writesOf } from "queen-client/testing";
import { gate, limits, range, refuse, setup } from "./support.mjs";

const kind = (name, settings) => defineJob({ name, queue: "q", group: "g", ...settings });
const [done, part] = [kind("done"), kind("part")];
const asyncSchema = (validate) => ({ "~standard": { version: 1, vendor: "test", validate } });

/** A client whose requests all succeed, unless `respond` returns other fields, or a response, for the nth request of a batch. */
function scripted(t, respond = () => undefined, options = {}) {
  const stored = { status: "stored", transactionId: "b", partition: "p", messageId: "m", added: 0, batch: { reason: null } };
  const intercept = async ({ path }) => {
    if (path === "/health") return Response.json({ raft: { kinds: 15, clusterVersion: 15 } });
    if (path === "jobs/enqueue") return Response.json({ jobs: [stored] });
    const response = await respond(bodies().length);
    return response instanceof Response ? response : Response.json({ ...stored, ...response });
  };
  const { client, to } = setup(t, { intercept, ...options });
  const bodies = () => to("jobs/batch").map(({ body }) => body);
  return { client, to, bodies, shapes: () => bodies().map(({ batch }) => [batch.parts.length, batch.seal]) };
}

const adding = (count, payload = 1) => async (batch) => {
  for (const n of range(count)) await batch.enqueue(part, payload, { id: `p${n}` });
};

describe("the options of a kind", limits, () => {
  it("are refused where they cannot apply", () => {
    const refused = (settings, message) => assert.throws(() => kind("k", settings), { name: "InvalidError", message });
    refused({ group: undefined, expiryMs: 5 }, /expiryMs needs a group/);
    refused({ group: undefined, onFailure: done }, /onFailure needs a group/);
    refused({ queue: "other", onFailure: done }, /the queue "other" and the group "g"/);
    refused({ group: "other", onFailure: done }, /the queue "q" and the group "other"/);
    refused({ onFailure: "done" }, /use a definition/);
    refused({ priority: "high", partition: () => "p" }, /remove priority or partition/);
    refused({ priority: 1 }, /invalid priority 1/);
    refused({ expiryMs: 0 }, /invalid expiryMs/);
    refused({ timeLimitMs: 1.5 }, /invalid timeLimitMs/);
  });

  it("are sent, and the group only with those that need it", async (t) => {
    const { client, to } = scripted(t);
    for (const settings of [{ priority: "normal", timeLimitMs: 5 }, { priority: "low" }, { expiryMs: 5 }, { onFailure: done }]) await client.enqueue(kind("k", settings), 1);
    const sent = to("jobs/enqueue").map(({ body: { jobs: [job] } }) => [job.consumerGroup, job.priority, job.expiryMs, job.onFailure]);
    const none = undefined;
    assert.deepEqual(sent, [[none, none, none, none], [none, "low", none, none], ["g", none, 5, none], ["g", none, none, "done"]]);
  });
});

describe("client.batch", limits, () => {
  it("opens, sends 500 parts at a time, and seals with a key that a retry keeps", async (t) => {
    const { client, bodies, shapes } = scripted(t, (n) => (n === 4 ? refuse(503) : undefined));
    await client.batch(done, 7, { id: "b", deadlineMs: 9 }, adding(1001));
    assert.deepEqual(shapes(), [[0, false], [500, false], [500, false], [1, true], [1, true]]);
    const [first, second, , sealing, repeated] = bodies();
    assert.deepEqual(first, { queue: "q", kind: "done", transactionId: "b", payload: 7, batch: { seal: false, deadlineMs: 9, parts: [] } });
    assert.deepEqual([second.batch.messageId, second.idempotencyKey], ["m", undefined]);
    assert.deepEqual(sealing.batch.parts, [{ queue: "q", kind: "part", transactionId: "p1000", consumerGroup: "g", payload: 1 }]);
    assert.equal(typeof sealing.idempotencyKey, "string");
    assert.deepEqual(repeated, sealing);
  });

  it("keeps the parts of a request below 1 MiB", async (t) => {
    const { client, shapes } = scripted(t);
    await client.batch(done, 1, { id: "b" }, adding(3, "é".repeat(200_000)));
    assert.deepEqual(shapes(), [[0, false], [2, false], [1, true]]);
  });

  it("seals after the parts that were not awaited, in the order of the calls and through the middleware", async (t) => {
    const middleware = [{ push: (message, next) => ((message.headers.seen = "yes"), next()) }];
    const { client, bodies } = scripted(t, undefined, { middleware });
    const checked = gate();
    const slow = kind("slow", { schema: asyncSchema((value) => checked.opened.then(() => ({ value }))) });
    const batch = await client.batch(done, 1, { id: "b" }, (batch) => {
      batch.enqueue(slow, 1, { id: "first" });
      batch.enqueue(part, 2, { id: "second" });
      setImmediate(checked.open);
    });
    assert.deepEqual(bodies()[1].batch.parts.map(({ transactionId, headers }) => [transactionId, headers.seen]), [["first", "yes"], ["second", "yes"]]);
    assert.throws(() => batch.enqueue(part, 3, { id: "late" }), /callback has ended/);
  });

  it("does not seal after an error of the callback", async (t) => {
    const { client, shapes } = scripted(t);
    await assert.rejects(client.batch(done, 1, { id: "b" }, (batch) => adding(501)(batch).then(() => Promise.reject(new Error("no disk")))), /no disk/);
    assert.deepEqual(shapes(), [[0, false], [500, false]]);
  });

  it("does not seal after a refused request or part, even if the callback ignores that", async (t) => {
    const full = scripted(t, (n) => (n === 2 ? refuse(429, { error: "full", code: "backlog_full" }) : undefined));
    await assert.rejects(full.client.batch(done, 1, { id: "b" }, (batch) => assert.rejects(adding(501)(batch), FullError)), FullError);
    assert.deepEqual(full.shapes(), [[0, false], [500, false]]);
    const { client, shapes } = scripted(t);
    const strict = kind("strict", { schema: asyncSchema(async () => ({ issues: [{ message: "wrong" }] })) });
    await assert.rejects(client.batch(done, 1, { id: "b" }, (batch) => void batch.enqueue(strict, 1, { id: "p" })), InvalidError);
    assert.deepEqual(shapes(), [[0, false]]);
  });

  it("ignores the parts of a batch that is sealed, from the start or by another producer", async (t) => {
    for (const at of [1, 2]) {
      const { client, bodies } = scripted(t, (n) => (n === at ? { status: "duplicate" } : undefined));
      const batch = await client.batch(done, 1, { id: "b" }, (batch) => (assert.equal(batch.duplicate, at === 1), adding(1200)(batch)));
      assert.deepEqual([batch.duplicate, bodies().length], [true, at]);
    }
  });

  it("rejects if the batch ends while it is filled", async (t) => {
    for (const batch of [null, { reason: "deadline" }, { reason: "cancelled" }]) {
      const { client } = scripted(t, (n) => (n === 2 ? { status: "duplicate", batch } : undefined));
      await assert.rejects(client.batch(done, 1, { id: "b" }, adding(1)), { name: "ConflictError", code: "batch_ended", message: /"b" has ended/ });
    }
  });

  it("refuses what cannot be a batch or a part", async (t) => {
    const { client, bodies } = scripted(t);
    await assert.rejects(client.batch(done, 1, {}, adding(0)), /finishing job needs an ID/);
    await assert.rejects(client.batch(done, 1, { id: "b", deadlineMs: 0 }, adding(0)), /invalid deadlineMs/);
    await assert.rejects(client.batch(done, 1, { id: "b" }), /invalid callback/);
    assert.deepEqual(bodies(), []);
    await client.batch(done, 1, { id: "b" }, (batch) => {
      assert.throws(() => batch.enqueue(part, 1), /part of a batch needs an ID/);
      assert.throws(() => batch.enqueue(part, 1, { id: "p", delayMs: 5 }), /unknown part option "delayMs"/);
      assert.throws(() => batch.enqueue(kind("k", { group: undefined }), 1, { id: "p" }), /needs a group/);
      assert.throws(() => batch.enqueue(kind("k", { unique: () => "u" }), 1, { id: "p" }), /cannot be unique/);
    });
  });
});

describe("the test doubles", limits, () => {
  it("record a batch that a second run completes", async () => {
    const client = new RecordingClient();
    await assert.rejects(client.batchOf(done, "b").counts(), NotFoundError);
    await assert.rejects(client.batch(done, 1, { id: "b" }, (batch) => adding(501)(batch).then(() => Promise.reject(new Error("crash")))), /crash/);
    assert.equal((await client.batchOf(done, "b").counts()).state, "open");
    const batch = await client.batch(done, 1, { id: "b" }, adding(600));
    assert.deepEqual([client.batches.length, client.enqueued.length, client.enqueued[0].partOf], [1, 600, "b"]);
    client.batches[0].ended.failed = 1;
    assert.deepEqual(await batch.cancel(), { state: "finished", reason: "cancelled", total: 600, pending: 0, completed: 0, failed: 1, cancelled: 599 });
    assert.deepEqual([(await batch.deadLetters().next()).done, await batch.replay()], [true, 0]);
  });

  it("record the batches and parts of a handler", async () => {
    const job = makeJob(1, { partOf: "outer" });
    job.addPart(part, 1, { id: "sibling" });
    job.enqueue(part, 2, { id: "plain" });
    await job.openBatch(done, 3, { id: "b", deadlineMs: 9 }, async (batch) => {
      batch.enqueue(part, 4, { id: "early" });
      await job.checkpoint(1);
      batch.enqueue(part, 5, { id: "late" });
    });
    await assert.rejects(job.openBatch(done, 6, { id: "broken" }, () => Promise.reject(new Error("no disk"))), /no disk/);
    const { enqueued, batches } = writesOf(job);
    assert.deepEqual(enqueued.map(({ id, partOf }) => [id, partOf]), [["sibling", "outer"], ["plain", undefined], ["early", "b"], ["late", "b"]]);
    assert.deepEqual(batches.map(({ id, payload, deadlineMs, parts, sealed }) => [id, payload, deadlineMs, parts.length, sealed]), [
      ["b", 3, 9, 2, true],
      ["broken", 6, undefined, 0, false],
    ]);
  });

  it("make an ordinary job, unless they are told otherwise", () => {
    const job = makeJob(1);
    assert.deepEqual([job.failure, job.batch, job.enqueuedAt], [undefined, undefined, job.createdAt]);
    assert.throws(() => job.addPart(part, 1), /is not a part of a batch/);
    const other = makeJob(1, { enqueuedAt: new Date(5), failure: { expired: true }, batch: { reason: "deadline", pending: 2, failed: 1 } });
    assert.deepEqual([other.enqueuedAt, other.failure.error, other.batch.reason, other.batch.total], [new Date(5), "expired", "deadline", 3]);
  });
});

// Rule R14: a call that waits to be repeated holds up no other, and keeps its deadline.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { background, fill } from "./host.mjs";
import { limits, range, refuse, setup, until } from "./support.mjs";

describe("a call that waits to be repeated", limits, () => {
  it("ends at its deadline, with the broker's reason", async (t) => {
    const intercept = ({ path }) => (path === "/health" ? undefined : refuse(503, { error: "no key" }));
    const { client, queue } = setup(t, { intercept, timeoutMs: 3000 });
    const refusal = { name: "UnavailableError", message: /no key/, mayHaveTakenEffect: true };
    await Promise.all([client.push(queue, 1), client.pushLater(queue, 1, { delayMs: 0 })].map((call) => assert.rejects(call, refusal)));
  });

  it("closes no URL with the Retry-After of its queue's refusal", async (t) => {
    let isRefusing = true;
    const intercept = ({ text }) => (isRefusing && text?.includes("locked") ? refuse(503, { error: "no key", code: "retry" }, { "retry-after": "3600" }) : undefined);
    const { client, queue, to } = setup(t, { intercept, timeoutMs: 30_000 });
    const waiting = client.push(queue, "locked", { partition: "a" });
    await until(() => to("push").length > 0);
    await client.push(queue, "free", { partition: "b" });
    isRefusing = false;
    await waiting;
  });

  it("lets other acks pass if it is a failure's ack", async (t) => {
    let isRefusing = true;
    const test = setup(t, { intercept: ({ path, text }) => (isRefusing && path.startsWith("ack") && text.includes("secret") ? refuse(503) : undefined) });
    const { client, queue, to } = test;
    await client.configure(queue, { retryLimit: 0 });
    background(test, (job) => assert.ok(job.data === "good", "secret"), { concurrency: 4 });
    for (const partition of ["a", "b"]) {
      const { transactionId } = await client.push(queue, "bad", { partition });
      await until(() => to("ack").filter(({ text }) => text.includes(transactionId)).length >= 3);
    }
    const { transactionId } = await client.push(queue, "good", { partition: "c" });
    await until(async () => (await client.job(queue, transactionId).state("g")) === "completed");
    isRefusing = false;
    await until(async () => (await client.deadLetters.list(queue)).length === 2);
  });
});

describe("the calls of many running jobs", limits, () => {
  it("have a bounded number of connections", async (t) => {
    const JOBS = 300;
    let [open, most, finished] = [0, 0, 0];
    const intercept = async ({ forward }) => {
      most = Math.max(most, ++open);
      return forward().finally(() => open--);
    };
    const [test, started] = [setup(t, { intercept }), []];
    await fill(test, JOBS);
    const handle = async (job) => {
      await new Promise((resolve) => started.push(resolve) === JOBS && started.forEach((start) => start()));
      job.progress(1);
      await Promise.all([job.lastCheckpoint(), job.checkpoint(1), test.client.trace(job, "step")]);
      finished += 1;
    };
    background(test, handle, { concurrency: JOBS });
    await until(() => finished === JOBS);
    assert.ok(most < 150, `${most} requests at once`);
  });
});

describe("the iteration over dead letters", limits, () => {
  it("has the oldest first, across cut pages and a time that fills several", async (t) => {
    // The rows of the broker: the newest first, and not by offset within one time.
    const timeOf = (n) => `2027-01-08T10:00:00.${String(n < 20 || n > 45 ? 990 + n : 1015).padStart(6, "0")}Z`;
    let rows = range(60).map((n) => ({ id: String(n), offset: n, failedAt: timeOf(n), data: 0 })).sort((a, b) => b.failedAt.localeCompare(a.failedAt));
    const intercept = ({ path, query: { from = "", to = "9", offset = 0 } }) => {
      const matches = rows.filter(({ failedAt }) => failedAt >= from && failedAt < to);
      return path === "dlq" ? Response.json({ messages: matches.slice(offset).slice(0, 7), total: matches.length }) : undefined;
    };
    const [{ client, queue }, seen] = [setup(t, { intercept }), []];
    for await (const { id, offset } of client.deadLetters.iterate(queue)) {
      seen.push(offset);
      // Every other one is replayed and fails again, and someone else deletes the last.
      if (offset % 2) rows = [{ id: "again", offset: 99, failedAt: "2027-01-08T11:00:00.000000Z", data: 0 }, ...rows.filter((row) => row.id !== id && row.id !== "59")];
    }
    assert.deepEqual(seen, range(59));
  });
});

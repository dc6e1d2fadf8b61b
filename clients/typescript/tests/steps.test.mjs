// Long jobs: their progress and checkpoints, and how they learn of a cancellation.

import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, it } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { defineJob, Retry } from "queen-client";
import { background, fill, work } from "./host.mjs";
import { limits, loseFirst, payloads, refuse, setup, until } from "./support.mjs";

const isCheckpoint = ({ body }) => body?.job?.checkpoint !== undefined;

describe("progress", limits, () => {
  it("writes the newest value once a second, and nothing after the job's end", async (t) => {
    const test = setup(t);
    const { client, queue, to, logs } = test;
    const { transactionId } = await client.push(queue, 1);
    const shown = async () => (await client.findJob(queue, transactionId))[0].groups[0].progress?.value;
    await work(test, 1, async (job) => {
      job.progress("x".repeat(4096));
      job.progress(0);
      await until(async () => (await shown()) === 0);
      for (let n = 1; n <= 100; n++) job.progress(n);
      await until(async () => (await shown()) === 100);
    });
    const writes = to("transaction");
    assert.deepEqual(writes.map(({ body }) => body.job.progress), [0, 100]);
    assert.ok(writes[1].at - writes[0].at > 990);
    assert.match(logs.join(), /the progress is too large/);
    assert.equal(await shown(), undefined);
  });

  it("is refused in a batch, as checkpoints are", async (t) => {
    const { client, queue } = setup(t);
    await client.push(queue, 1);
    const [job] = await new Promise((resolve) => void client.batchWorker(queue, "g", resolve).run());
    assert.throws(() => job.progress(1), /instead of a batch worker/);
    for (const call of [job.checkpoint(1), job.lastCheckpoint()]) await assert.rejects(call, /instead of a batch worker/);
  });
});

describe("a checkpoint", limits, () => {
  it("commits each write once, across a lost response and a retry", async (t) => {
    const test = setup(t, { intercept: loseFirst(/^transaction$/) });
    const { client, queue } = test;
    const [out, seen] = [defineJob({ name: "out", queue: `${queue}-out`, partition: () => "p" }), []];
    await client.push(queue, 1);
    await work(test, 2, async (job) => {
      seen.push(await job.lastCheckpoint());
      if (job.attempt > 1) return job.enqueue(out, "end");
      job.enqueue(out, "first");
      job.incr("test", queue, 1, { forever: true });
      const first = job.checkpoint(1);
      job.enqueue(out, "second");
      await Promise.all([first, job.checkpoint(null)]);
      job.enqueue(out, "dropped");
      throw new Retry(0);
    });
    assert.deepEqual([seen, await payloads(out.queue), (await client.kv.get("test", queue)).value], [[undefined, null], ["first", "second", "end"], 1]);
  });

  it("fails the attempt, even if the handler catches its error", async (t) => {
    const test = setup(t, { intercept: (request) => (isCheckpoint(request) ? refuse(400) : undefined) });
    await test.client.push(test.queue, 1);
    await work(test, 1, (job) => assert.rejects(job.checkpoint(1), /refused/));
    assert.equal(test.to("ack")[0].body.acknowledgments[0].status, "failed");
  });

  it("keeps its writes when middleware runs the handler again", async (t) => {
    const handle = (job, next) => (job.push(`${job.queue}-out`, "before"), next().catch(next));
    const test = setup(t, { middleware: [{ handle }] });
    await test.client.push(test.queue, 1);
    await work(test, 2, async (job) => {
      if (await job.lastCheckpoint()) return job.push(`${job.queue}-out`, "after");
      await job.checkpoint(1);
      job.push(`${job.queue}-out`, "dropped");
      throw new Error("once");
    });
    assert.deepEqual(await payloads(`${test.queue}-out`), ["before", "after"]);
  });

  const endings = {
    cancelled: ({ client, queue }, job) => client.cancel(queue, job.partition, job.transactionId),
    leaseLost: ({ client, queue }) => client.request("DELETE", `/api/v1/consumer-groups/g/queues/${queue}`),
  };
  for (const [cause, end] of Object.entries(endings)) {
    it(`stores nothing, and aborts the signal with the cause ${cause}`, async (t) => {
      const test = setup(t);
      await test.client.push(test.queue, 1);
      let error;
      const [job] = await work(test, 1, async (job) => {
        await end(test, job);
        job.push(`${job.queue}-out`, 1);
        error = await job.checkpoint(1).catch((error) => error);
      });
      assert.deepEqual([error?.name, job.cancelCause, await payloads(`${test.queue}-out`)], ["ConflictError", cause, []]);
    });
  }
});

describe("a running job", limits, () => {
  it("learns of a cancellation from one read for all workers, without a renewal", async (t) => {
    const test = setup(t);
    const [{ client, queue, to }, jobs] = [test, []];
    const pushed = await fill(test, 2);
    const handle = (job) => (jobs.push(job), once(job.signal, "abort"));
    for (const group of ["g", "h"]) void client.worker(queue, group, handle, { concurrency: 2, leaseSeconds: 300, stopTimeoutMs: 0 }).run();
    await until(() => to("jobs/running").some(({ body }) => body.entries.length === 4));
    await client.cancel(queue, "p0", pushed[0].transactionId);
    await until(() => jobs.filter((job) => job.cancelCause).length === 2);
    await client.close();
    assert.deepEqual(jobs.map((job) => `${job.data} ${job.cancelCause}`).sort(), ["0 cancelled", "0 cancelled", "1 stopped", "1 stopped"]);
    assert.deepEqual(to("lease").filter(({ path }) => path.endsWith("/extend")), []);
  });

  it("learns of it although another worker's read is forbidden", async (t) => {
    const isForbidden = ({ path, body }) => path === "jobs/running" && body.entries.some(({ consumerGroup }) => consumerGroup === "h");
    const test = setup(t, { intercept: (request) => (isForbidden(request) ? refuse(403) : undefined) });
    const { client, queue, requests } = test;
    const { transactionId } = await client.push(queue, 1);
    void client.worker(queue, "h", (job) => once(job.signal, "abort"), { leaseSeconds: 300, stopTimeoutMs: 0 }).run();
    const working = work(test, 1, (job) => once(job.signal, "abort"));
    await until(() => requests.some(isForbidden));
    await client.cancel(queue, "Default", transactionId);
    assert.equal((await working)[0].cancelCause, "cancelled");
    assert.ok(requests.filter(isForbidden).length <= 2);
  });

  it("asks an old node only once, and tells a time limit", async (t) => {
    const test = setup(t, { intercept: ({ path }) => (path === "jobs/running" ? refuse(404) : undefined) });
    await test.client.push(test.queue, 1);
    const [job] = await work(test, 1, (job) => sleep(60_000, 0, { signal: job.signal }), { timeLimitMs: 5000 });
    assert.deepEqual([job.cancelCause, test.to("jobs/running").length], ["timeLimit", 1]);
  });

  it("causes no read while it is short", async (t) => {
    const test = setup(t);
    background(test, () => {});
    await fill(test, 3);
    await until(() => test.to("pop").length > 2);
    assert.deepEqual(test.to("jobs/running"), []);
  });
});

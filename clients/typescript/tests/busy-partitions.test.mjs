// Batch handlers, pipelined acks, and commits that share a request.

import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { DeadLetter, ForbiddenError, InvalidError } from "queen-client";
import { gate, limits, payloads, range, refuse, setup, stored, until } from "./support.mjs";

const fill = (client, queue, count) => Promise.all(range(count).map((n) => client.push(queue, n, { transactionId: `m${n}` })));
const remaining = async (queue) => (await stored(queue, "g")).map((message) => message.data);
const letters = async (client, queue) => (await client.request("GET", "/api/v1/dlq", { query: { queue } })).messages.map((it) => it.data);
const acked = (to) => to("ack").flatMap(({ body }) => body.acknowledgments.map((ack) => `${ack.transactionId} ${ack.status}`));

describe("a batch handler", limits, () => {
  for (const maxDeliveries of [0, 2]) {
    for (const fault of ["error", "dead letter", "rollback"]) {
      test(`fails only its bad message: ${fault}, maxDeliveries ${maxDeliveries}`, async (t) => {
        const { client, queue } = setup(t);
        await client.configure(queue, { retryLimit: 0, maxDeliveries });
        await client.push(`${queue}-out`, "taken", { transactionId: fault === "rollback" ? "o2" : "other" });
        await fill(client, queue, 5);
        const worker = client.batchWorker(queue, "g", (jobs) => {
          for (const job of jobs) {
            job.push(`${queue}-out`, job.data, { transactionId: `o${job.data}` });
            if (job.data === 2 && fault !== "rollback") throw new (fault === "error" ? Error : DeadLetter)("bad");
          }
          if (jobs[0].data > 2 && jobs.at(-1).data === 4) worker.stop();
        });
        await worker.run();
        assert.deepEqual(await letters(client, queue), [2]);
        assert.deepEqual(await payloads(`${queue}-out`), ["taken", 0, 1, 3, 4]);
      });
    }
  }

  test("can write the same key for each job", async (t) => {
    const { client, queue } = setup(t);
    await fill(client, queue, 100);
    const sizes = [];
    const worker = client.batchWorker(queue, "g", (jobs) => {
      sizes.push(jobs.length);
      for (const job of jobs) {
        job.incr("test", `${queue}-sum`, job.data, { ttlSeconds: 600 });
        for (const name of ["last", job.data]) job.put("test", `${queue}-${name}`, job.data, { ttlSeconds: 600 });
      }
      worker.stop();
    });
    await worker.run();
    const values = await Promise.all(["sum", "last", 7].map(async (name) => (await client.kv.get("test", `${queue}-${name}`))?.value));
    assert.deepEqual([sizes, values], [[100], [4950, 99, 7]]);
  });

  test("gets jobs with equal headers if there is middleware", async (t) => {
    const { client, queue } = setup(t, { middleware: [{ handle: (_, next) => next() }] });
    await Promise.all([..."aabaa"].map((tenant, n) => client.push(queue, n, { headers: { tenant, traceparent: `${n}` } })));
    const batches = [];
    const worker = client.batchWorker(queue, "g", (jobs) => batches.push(jobs.map((job) => job.data)) && jobs.at(-1).data === 4 && worker.stop());
    await worker.run();
    assert.deepEqual([batches, await remaining(queue)], [[[0, 1], [2], [3, 4]], []]);
  });

  test("stores no results", (t) => {
    assert.throws(() => setup(t).client.batchWorker("q", "g", () => {}, { resultTtlSeconds: 60 }), InvalidError);
  });
});

describe("pipelined acks", limits, () => {
  test("are cumulative, and a stop sends them", async (t) => {
    const { client, queue, to } = setup(t);
    await fill(client, queue, 100);
    const seen = [];
    const worker = client.worker(queue, "g", (job) => seen.push(job.data) === 90 && worker.stop(), { pipelineAcks: true });
    await worker.run();
    assert.deepEqual(seen, range(90));
    assert.ok(acked(to).length < 45 && acked(to).at(-1) === "m89 completed", acked(to).join());
    assert.deepEqual(await remaining(queue), range(100).slice(90));
  });

  test("complete no message whose commit is rolled back", async (t) => {
    const [reached, held, started] = [gate(), gate(), []];
    const intercept = (request) => (request.path.startsWith("ack") ? (reached.open(), held.opened) : undefined);
    const { client, queue, to } = setup(t, { intercept });
    await client.configure(queue, { retryLimit: 0 });
    await client.push(`${queue}-out`, 0, { transactionId: "taken" });
    await fill(client, queue, 5);
    const handle = async (job) => {
      started.push(job.data);
      if (job.data === 1) await reached.opened;
      if (job.data === 2) job.push(`${queue}-out`, 2, { transactionId: "taken" });
      if (job.data === 4) worker.stop();
    };
    const worker = client.worker(queue, "g", handle, { pipelineAcks: true });
    const running = worker.run();
    await until(() => started.includes(2));
    await client.request("GET", "/health");
    const before = [[...started], to("transaction")];
    held.open();
    await running;
    assert.deepEqual(before, [[0, 1, 2], []]);
    assert.deepEqual(started, range(5));
    assert.deepEqual(acked(to).slice(0, 3), ["m0 completed", "m1 completed", "m2 dlq"]);
    assert.deepEqual(await letters(client, queue), [2]);
  });

  test("change nothing when one arrives after later ones", async (t) => {
    const [lost, started] = [gate(), []];
    let late;
    const intercept = (request) => (request.path.startsWith("ack") && !late ? ((late = request), lost.open(), refuse(503)) : undefined);
    const { client, queue } = setup(t, { intercept });
    await client.configure(queue, { retryDelay: 0 });
    await fill(client, queue, 5);
    const handle = async (job) => {
      started.push(job.data);
      if (job.data === 1) await lost.opened;
      if (job.data !== 3) return;
      worker.stop();
      throw new Error("later");
    };
    const worker = client.worker(queue, "g", handle, { pipelineAcks: true });
    await worker.run();
    assert.equal((await late.forward()).status, 200);
    assert.deepEqual([started, await remaining(queue)], [range(4), [3, 4]]);
  });
});

test("a worker with a backlog needs no further long poll", limits, async (t) => {
  const { client, queue, to } = setup(t);
  await Promise.all(range(2000).map((n) => client.push(queue, n, { partition: `p${n}` })));
  let count = 0;
  const worker = client.worker(queue, "g", () => ++count === 1500 && worker.stop(), { concurrency: 256 });
  await worker.run();
  assert.ok(to("pop").length <= 5, `${to("pop").length} long polls`);
});

describe("concurrent commits", limits, () => {
  const JOBS = 16;

  /** Job 7 pushes a duplicate. */
  async function forwardAll(t, intercept) {
    const { client, queue, to } = setup(t, { intercept });
    await client.configure(queue, { retryLimit: 0 });
    await client.push(`${queue}-out`, "taken", { transactionId: "o7" });
    await Promise.all(range(JOBS).map((n) => client.push(queue, n, { partition: `p${n}` })));
    let count = 0;
    const forward = (job) => {
      job.push(`${queue}-out`, job.data, { transactionId: `o${job.data}` });
      if (++count === JOBS) worker.stop();
    };
    const worker = client.worker(queue, "g", forward, { concurrency: JOBS });
    await worker.run();
    assert.deepEqual(new Set(await payloads(`${queue}-out`)), new Set(["taken", ...range(JOBS).filter((n) => n !== 7)]));
    assert.deepEqual(await letters(client, queue), [7]);
    return to;
  }

  test("stop the worker if a result is forbidden", async (t) => {
    const { client, queue } = setup(t, { intercept: ({ path }) => (path.startsWith("transaction") ? refuse(403) : undefined) });
    await fill(client, queue, 1);
    await assert.rejects(client.worker(queue, "g", () => 1, { resultTtlSeconds: 60 }).run(), ForbiddenError);
    assert.deepEqual(await remaining(queue), [0]);
  });

  test("share a request, and each has its own outcome", async (t) => {
    assert.ok((await forwardAll(t))("transaction").length < JOBS / 2);
  });

  test("are sent again if they were not decided", async (t) => {
    const intercept = ({ path, body }) => {
      if (!path.startsWith("transaction/batch")) return undefined;
      const result = body.transactions.map(() => ({ status: 429, body: { error: "overloaded" } }));
      return Response.json(path.includes("/pop/") ? { result, next: null } : result);
    };
    assert.ok((await forwardAll(t, intercept))("transaction/batch").length > 0);
  });
});

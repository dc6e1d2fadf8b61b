// Transactions, and the locks that guard them and jobs.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { ConflictError, InvalidError, Retry } from "queen-client";
import { makeJob } from "queen-client/testing";
import { work } from "./host.mjs";
import { limits, loseFirst, payloads, setup, until } from "./support.mjs";

const TTL = { ttlSeconds: 600 };

describe("a transaction", limits, () => {
  it("commits pushes, keys and timers once, although its response is lost", async (t) => {
    const middleware = [{ push: (_, next) => Promise.resolve().then(next) }];
    const { client, queue, to } = setup(t, { intercept: loseFirst(/^transaction/), middleware });
    const writes = client.transaction();
    writes.push(queue, 1);
    writes.incr(queue, "n", 1, TTL);
    writes.schedule(queue, "deadline", 2, { delayMs: 600_000 });
    writes.pushLater(queue, 3, { delayMs: 600_000, debounce: "d" });
    await client.commit(writes);
    assert.deepEqual([to("transaction").length, await payloads(queue), (await client.kv.get(queue, "n")).value], [2, [1], 1]);
    assert.throws(() => writes.push(queue, 4), InvalidError);
    await work({ client, queue }, 1, (job) => job.cancelTimer(queue, "Default/debounce:d"));
    assert.deepEqual([await client.timers.cancel(queue, "deadline"), await client.timers.cancel(queue, "Default/debounce:d")], [true, false]);
  });

  it("keeps the last call for each timer, however long middleware takes", async (t) => {
    const push = ({ data }, next) => (data === "slow" ? new Promise(setImmediate).then(next) : next());
    const { client, queue, to } = setup(t, { middleware: [{ push }] });
    const later = { delayMs: 600_000 };
    const add = (writes) => {
      writes.schedule(queue, "cancelled", "slow", later);
      writes.cancelTimer(queue, "cancelled");
      writes.cancelTimer(queue, "set");
      writes.schedule(queue, "set", "slow", later);
      for (const data of ["slow", "fast"]) {
        writes.schedule(queue, "replaced", data, later);
        writes.pushLater(queue, data, { ...later, debounce: "d" });
      }
    };
    const writes = client.transaction();
    add(writes);
    await client.commit(writes);
    await client.push(queue, 0);
    await work({ client, queue }, 1, add);
    const sent = to("transaction").map(({ body }) => Object.fromEntries(body.timers.map((it) => [it.timerKey, it.payload ?? it.op])));
    const expected = { cancelled: "cancel", set: "slow", replaced: "fast", "Default/debounce:d": "fast" };
    assert.deepEqual(sent, [expected, expected]);
  });

  it("is rolled back by a condition, a duplicate or a lost lock", async (t) => {
    const { client, queue } = setup(t);
    await client.push(queue, 0, { transactionId: "first" });
    const guard = await client.locks.acquire(queue, { ...TTL, renew: true });
    await guard.release();
    const causes = [
      (writes) => writes.put(queue, "k", 1, { ...TTL, expect: 7 }),
      (writes) => writes.push(queue, 1, { transactionId: "first" }),
      (writes) => writes.put(queue, "k", 1, { ...TTL, guard }),
    ];
    for (const add of causes) {
      const writes = client.transaction();
      writes.push(queue, 2);
      add(writes);
      await assert.rejects(client.commit(writes), ConflictError);
    }
    assert.deepEqual(await payloads(queue), [0]);
  });

  it("can be rebuilt under the caller's idempotency key, and can lack pushes", async (t) => {
    const { client, queue } = setup(t);
    for (const kind of ["push", "push", "incr", "incr", "none"]) {
      const writes = client.transaction();
      if (kind === "push") writes.push(queue, 1);
      if (kind === "incr") writes.incr(queue, "n", 1, TTL);
      await client.commit(writes, { idempotencyKey: queue + kind });
    }
    assert.deepEqual([await payloads(queue), (await client.kv.get(queue, "n")).value], [[1], 1]);
  });

  it("is not sent if it is a job, or if its middleware has failed", async (t) => {
    const { client, queue, requests } = setup(t, { middleware: [{ push: () => Promise.reject(new Error("no tenant")) }] });
    const writes = client.transaction();
    writes.push(queue, 1);
    writes.incr(queue, "n", 1, TTL);
    await assert.rejects(client.commit(writes), /no tenant/);
    await assert.rejects(client.commit(writes), /no tenant/);
    await assert.rejects(client.commit(makeJob(1)), InvalidError);
    assert.equal(requests.length, 0);
  });
});

describe("a handler's lock", limits, () => {
  for (const renew of [true, false]) {
    it(`is released after the commit that it guards, with renew: ${renew}`, async (t) => {
      const { client, queue } = setup(t);
      await Promise.all([0, 1, 2].map((n) => client.push(queue, n)));
      const handle = async (job) => {
        const guard = await client.locks.acquire(queue, { ...TTL, renew, job });
        job.incr(queue, "n", 1, { ...TTL, guard });
        await guard.release();
        if (job.data === 0 && job.attempt === 1) throw new Retry(0);
      };
      const jobs = await work({ client, queue }, 4, handle, { prefetch: 2 });
      assert.deepEqual(jobs.map((job) => `${job.data}#${job.attempt}`), ["0#1", "0#2", "1#1", "2#1"]);
      assert.equal((await client.kv.get(queue, "n")).value, 3);
      assert.ok(await client.locks.acquire(queue, TTL));
    });
  }

  it("is free for a second run of the handler", async (t) => {
    const { client, queue } = setup(t, { middleware: [{ handle: (_, next) => next().catch(next) }] });
    let runs = 0;
    await client.push(queue, 0);
    await work({ client, queue }, 1, async (job) => {
      const guard = await client.locks.acquire(queue, TTL);
      job.incr(queue, "n", 1, { ...TTL, guard });
      await guard.release();
      if (++runs === 1) throw new Error("the first run fails");
    });
    assert.equal((await client.kv.get(queue, "n")).value, 1);
  });

  it("is lost, but not released, at the time limit", async (t) => {
    const { client, queue } = setup(t);
    let locks;
    await client.push(queue, 0);
    const handle = (job) => {
      locks = Promise.all([600, 1].map((ttlSeconds) => client.locks.acquire(queue + ttlSeconds, { ttlSeconds, renew: true, job })));
      return new Promise(() => {});
    };
    await work({ client, queue }, 1, handle, { timeLimitMs: 300 });
    assert.ok((await locks)[0].signal.aborted);
    await until(() => client.locks.acquire(queue + 1, TTL));
    assert.equal(await client.locks.acquire(queue + 600, TTL), undefined);
  });
});

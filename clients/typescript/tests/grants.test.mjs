// Rule W12: commits that the worker's token does not allow.

import assert from "node:assert/strict";
import { createHmac, randomUUID } from "node:crypto";
import { after, before, describe, it } from "node:test";
import { ForbiddenError } from "queen-client";
import { startBroker } from "queen-client/testing";
import { background, direct, fill, work } from "./host.mjs";
import { limits, range, until } from "./support.mjs";

const SECRET = randomUUID();

function signed(claims) {
  const text = [{ alg: "HS256" }, { sub: "test", ...claims }].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  return () => `${text}.${createHmac("sha256", SECRET).update(text).digest("base64url")}`;
}

describe("a forbidden commit", limits, () => {
  let broker;
  before(async () => (broker = await startBroker({ settings: { JWT_ENABLED: "true", JWT_SECRET: SECRET } })));
  after(() => broker?.stop());

  /** A queue without retries, and a worker's client that may push only to "allowed". */
  async function prepare(t, count) {
    const admin = direct(t, { urls: broker.url, token: signed({ role: "admin" }) });
    await admin.client.configure(admin.queue, { retryLimit: 0 });
    await fill(admin, count);
    const token = signed({ queen_grants: [`consume queue=${admin.queue}`, "produce queue=allowed"] });
    const dead = () => admin.client.deadLetters.list(admin.queue);
    return { admin, dead, limited: { ...direct(t, { urls: broker.url, token }), queue: admin.queue } };
  }

  for (const concurrency of [1, 8]) {
    it(`in several partitions ends a worker of concurrency ${concurrency}, and spends no retry`, async (t) => {
      const { admin, dead, limited } = await prepare(t, 8);
      const worker = limited.client.worker(admin.queue, "g", (job) => job.push("other", 1), { concurrency, leaseSeconds: 300 });
      let error;
      worker.run().catch((thrown) => (error = thrown));
      await until(async () => error || (await dead()).length > 0);
      assert.deepEqual(await dead(), []);
      assert.ok(error instanceof ForbiddenError);
      assert.match(error.message, /other/);
      assert.deepEqual((await work(admin, 8)).map(({ data }) => data).sort(), range(8));
    });
  }

  it("of one message fails only that message", async (t) => {
    const [{ dead, limited }, handled] = [await prepare(t, 8), new Set()];
    background(limited, (job) => (handled.add(job.data), job.push(job.data === 0 ? "other" : "allowed", 1)));
    await until(async () => handled.size === 8 && (await dead()).length > 0);
    await limited.client.close();
    const letters = await dead();
    assert.deepEqual(letters.map(({ data }) => data), [0]);
    assert.match(letters[0].errorMessage, /other/);
  });
});

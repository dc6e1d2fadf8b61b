// Every call obeys an option or refuses it.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { Client, Retry } from "queen-client";
import { makeJob } from "queen-client/testing";
import { limits, setup, url } from "./support.mjs";

/** Each call, by a part of its error. */
const CALLS = {
  '"jobId": use transactionId': (client, queue) => client.push(queue, 1, { jobId: "a" }),
  '"delay": use pushLater': (client, queue) => client.push(queue, 1, { delay: 5000 }),
  '"lockDuration": use leaseSeconds': (client, queue) => client.worker(queue, "g", () => {}, { lockDuration: 1 }),
  '"timeout"': () => new Client(url, { timeout: 1 }),
  '"cron"': (client, queue) => client.pushLater(queue, 1, { delayMs: 1, cron: "@daily" }),
  "timezone needs cron": (client, queue) => client.timers.schedule(queue, "k", 1, { delayMs: 1, timezone: "UTC" }),
  '"signal"': (client, queue) => client.transaction().push(queue, 1, { signal: AbortSignal.abort() }),
  '"expected"': (client, queue) => client.kv.put("test", queue, 1, { ttlSeconds: 60, expected: 3 }),
  '"maximum"': (client, queue) => client.kv.incr("test", queue, 1, { ttlSeconds: 60, maximum: 3 }),
  '"version"': (client, queue) => client.kv.delete("test", queue, { version: 3 }),
  '"wait"': (client, queue) => client.locks.acquire(queue, { ttlSeconds: 1, wait: true }),
  '"consumerGroup"': (client, queue) => client.deadLetters.replayAll(queue, { consumerGroup: "g" }),
  '"page"': (client, queue) => client.deadLetters.list(queue, { page: 2 }),
  '"limit"': (client, queue) => client.deadLetters.iterate(queue, { limit: 2 }).next(),
  '"queue"': (client, queue) => client.deadLetters.replay("id", { queue }),
  '"waitMs"': (client) => client.result({ messageId: "id" }, "g", { waitMs: 1, timeoutMs: 1 }),
  '"json"': (client) => client.request("GET", "/health", { json: { timestamp: "earliest" } }),
  '"key"': () => new Retry(1, { key: true }),
  '"attempts"': () => makeJob(1, { attempts: 2 }),
};

describe("an option without effect", limits, () => {
  for (const [part, call] of Object.entries(CALLS)) {
    it(`is refused with ${part}`, async (t) => {
      const { client, queue, requests } = setup(t);
      await assert.rejects(async () => call(client, queue), { name: "InvalidError", message: new RegExp(part) });
      assert.deepEqual(requests, []);
    });
  }

  it("may be undefined", async (t) => {
    const { client, queue } = setup(t);
    await client.push(queue, 1, { delay: undefined });
  });
});

it("refuses to connect on Bun", (t) => {
  process.versions.bun = "1.3.11";
  t.after(() => delete process.versions.bun);
  assert.throws(() => new Client(url), { name: "InvalidError", message: /Bun is not supported/ });
});

// Pushes and jobs that a backlog cap or a quota refuses.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { Client, FullError } from "queen-client";
import { startBroker } from "queen-client/testing";
import { work } from "./host.mjs";
import { gate, limits, payloads, range, setup, until, url } from "./support.mjs";

const cap = (client, queue, maxBacklog) => client.request("PUT", `/api/v1/limits/${queue}`, { body: { perKey: { maxBacklog } } });
const sent = ({ to }) => to("push").map(({ body }) => body.items.map((item) => item.payload));
const outcome = (push) => push.catch((error) => error);

describe("a cap", limits, () => {
  it("has what fits sent again, and fails the rest at once", async (t) => {
    const gates = [gate(), gate()];
    const test = setup(t, { intercept: ({ path }) => (path === "push" ? gates[sent(test).length - 1].opened : undefined) });
    const { client, queue } = test;
    await cap(client, queue, 2);
    const pushes = range(4).map((n) => outcome(client.push(queue, n, { partition: "a" })));
    const other = client.push(queue, "b", { partition: "b" });
    await until(() => sent(test).length === 1);
    pushes.push(outcome(client.push(queue, 4, { partition: "a" })));
    gates[0].open();
    const [{ offset }, ...errors] = await Promise.all([other, ...pushes.slice(2)]);
    gates[1].open();
    assert.equal(offset, 0);
    for (const error of errors) {
      assert.ok(error instanceof FullError && error.transactionId);
      assert.deepEqual([error.code, error.mayHaveTakenEffect], ["backlog_full", false]);
    }
    assert.deepEqual((await Promise.all(pushes.slice(0, 2))).map((pushed) => pushed.offset), [0, 1]);
    assert.deepEqual(sent(test), [[0, 1, 2, 3, "b"], [0, 1]]);
  });

  it("lets duplicates and later pushes through", async (t) => {
    const test = setup(t);
    const { client, queue } = test;
    await cap(client, queue, 1);
    await client.push(queue, 0, { transactionId: "m0" });
    await assert.rejects(client.push(queue, 1), FullError);
    assert.ok((await client.push(queue, 0, { transactionId: "m0" })).duplicate);
    await cap(client, queue, 2);
    await client.push(queue, 2);
    assert.deepEqual(sent(test), [[0], [1], [0], [2]]);
  });

  it("fails the later half of a split request", async (t) => {
    const { client, queue } = setup(t);
    await cap(client, queue, 1);
    const pushes = [...range(3).map((n) => client.push(queue, n)), client.push(queue, 3, { partition: "p".repeat(5000) })];
    const results = await Promise.all(pushes.map(outcome));
    assert.deepEqual(results.map((result) => result.name ?? result.offset), [0, "FullError", "FullError", "InvalidError"]);
    assert.deepEqual(await payloads(queue), [0]);
  });

  it("ends a plain request without a repetition", async (t) => {
    const { client, queue } = setup(t);
    await cap(client, queue, 1);
    const body = { items: [..."aab"].map((partition) => ({ queue, partition, payload: partition })) };
    await assert.rejects(client.request("POST", "/api/v1/push", { body }), { name: "FullError", status: 429, mayHaveTakenEffect: true });
    assert.deepEqual(await payloads(queue), ["b"]);
  });

  it("can be a quota", async (t) => {
    const broker = await startBroker();
    const client = new Client(broker.url);
    t.after(() => client.close().finally(broker.stop));
    await client.request("PUT", "/api/v1/quota", { body: { maxPartitions: 1 } });
    await client.push("q", 0, { partition: "a" });
    await assert.rejects(client.push("q", 0, { partition: "b" }), { name: "FullError", code: "quota_exceeded", status: undefined });
  });

  it("makes a job whose writes it refuses wait longer each time", async (t) => {
    const delays = [];
    const withoutDelay = async ({ path, query, body }) => {
      if (!path.startsWith("ack")) return undefined;
      const [{ delayMs, ...ack }] = body.acknowledgments;
      if (delays.push([ack.status, delayMs]) === 8) await cap(client, out, 1);
      const init = { method: "POST", body: JSON.stringify({ ...body, acknowledgments: [{ ...ack, delayMs: 0 }] }) };
      return fetch(`${url}/api/v1/${path}?${new URLSearchParams(query)}`, init);
    };
    const test = setup(t, { intercept: withoutDelay });
    const { client, queue } = test;
    const out = `${queue}-out`;
    await client.configure(queue, { retryLimit: 0, maxDeliveries: 2 });
    await cap(client, out, 0);
    await client.push(queue, 0);
    await work(test, 9, (job) => job.push(out, job.data));
    assert.deepEqual(delays, [1, 2, 4, 8, 16, 32, 64, 64].map((seconds) => ["retry", seconds * 1000]));
    assert.deepEqual(await payloads(out), [0]);
  });
});

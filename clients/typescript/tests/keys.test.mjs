// The jobs, limits and pauses of one customer.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { InvalidError } from "queen-client";
import { limits, setup, stored, until } from "./support.mjs";

describe("a key", limits, () => {
  it("is refused without spread, or if it can only be a timer's", async (t) => {
    const { client, queue, requests } = setup(t);
    for (const spec of [{ key: "daily", delayMs: 0 }, { key: "reports/daily", delayMs: 0, spread: true }]) {
      await assert.rejects(client.timers.schedule(queue, spec.key, 1, spec), InvalidError);
    }
    assert.deepEqual(requests, []);
  });

  it("is an option of every kind of push", async (t) => {
    const { client, queue } = setup(t);
    const options = { spread: true, key: "acme", partitions: 1 };
    await client.push(queue, 0, options);
    const writes = client.transaction();
    writes.push(queue, 1, options);
    writes.pushLater(queue, 2, { ...options, delayMs: 0 });
    writes.schedule(queue, "timer", 3, { ...options, delayMs: 0 });
    await client.commit(writes);
    await until(async () => (await stored(queue)).filter(({ partition }) => partition === "acme/spread-0").length === 4);
    for (const wrong of [{ key: "" }, { key: "a/b" }, { partitions: 0 }, { partition: "p" }]) {
      await assert.rejects(client.push(queue, 4, { ...options, ...wrong }), InvalidError);
    }
  });

  it("has limits that change one by one", async (t) => {
    const { client, queue } = setup(t);
    const path = `/api/v1/limits/${queue}`;
    await client.request("PATCH", path, { body: { perKey: { separator: "/" } } });
    await client.limitKey(queue, "acme", { ratePerSecond: 5, weight: 3 });
    await client.limitKey(queue, "acme", { maxInFlight: 2, weight: null });
    await client.unlimitKey(queue, "acme", { group: "g" });
    for (const wrong of [null, {}, { rate: 1 }, { ratePerSecond: NaN }]) await assert.rejects(client.limitKey(queue, "acme", wrong), InvalidError);
    assert.deepEqual((await client.request("GET", path)).keys, { acme: { ratePerSecond: 5, maxInFlight: 2 } });
  });

  it("keeps its settings after an invalid change", async (t) => {
    const { client, queue } = setup(t);
    const perKey = { separator: "/", ratePerSecond: 5 };
    await client.configureKeys(queue, perKey);
    for (const wrong of [null, {}, { weight: 1 }, { share: "cpu" }, { separator: NaN }, { ratePerSecond: NaN }, { share: "time", group: "" }]) {
      await assert.rejects(client.configureKeys(queue, wrong), InvalidError);
    }
    assert.deepEqual(await client.request("GET", `/api/v1/limits/${queue}`), { perKey });
  });

  it("is never paused or purged with a wider scope", async (t) => {
    const { client, queue, requests } = setup(t, { intercept: () => Response.json({ raft: { kinds: 9 } }) });
    await assert.rejects(client.pauseKey(queue, ""), /invalid key/);
    await assert.rejects(client.purgeKey(queue, "acme", { group: "g" }), /for all groups/);
    for (const wrong of [null, "g", { consumerGroup: "g" }]) await assert.rejects(client.pauseKey(queue, "acme", wrong), /invalid options/);
    for (const call of ["pauseKey", "resumeKey", "purgeKey"]) await assert.rejects(client[call](queue, "acme"), { code: "cluster_version" });
    assert.ok(requests.every(({ path }) => path === "/health"));
  });
});

// A job or a call that has ended leaves nothing behind for the next.

import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { describe, it } from "node:test";
import { UnavailableError } from "queen-client";
import { start } from "./host.mjs";
import { limits, lose, range, setup, until } from "./support.mjs";

describe("nothing is left", limits, () => {
  it("of another job's asynchronous context", async (t) => {
    const { client, queue } = setup(t);
    const [tenant, seen] = [new AsyncLocalStorage(), []];
    await Promise.all(range(12).map((n) => client.push(queue, n, { partition: `p${n % 3}` })));
    const handle = (job) => {
      if (seen.push(tenant.getStore()) === 12) worker.stop();
      tenant.enterWith(job.data);
    };
    const worker = client.worker(queue, "g", handle, { concurrency: 3 });
    await tenant.run("worker", () => worker.run());
    assert.deepEqual(new Set(seen), new Set(["worker"]));
  });

  it("of a lock whose grant was lost", async (t) => {
    let [hasFailed, isReleased] = [false, false];
    const intercept = (request) => {
      if (!hasFailed) return lose({ forward: () => new Response() });
      isReleased ||= request.body[0].op === "release" && request.body[0].token === 7;
      return Response.json({ results: [{ op: "acquire", acquired: true, slot: 0, token: 7 }] });
    };
    const { client, queue } = setup(t, { intercept, timeoutMs: 3000 });
    await assert.rejects(client.locks.acquire(queue, { ttlSeconds: 600 }), UnavailableError);
    hasFailed = true;
    await until(() => isReleased);
  });

  it("of a process whose handler ignores the stop timeout", async (t) => {
    const { client, queue } = setup(t);
    await client.push(queue, 1);
    const { code, lines, stderr } = await start(t, "stubborn", { queue }).ended;
    assert.deepEqual([code, lines], [143, ["served"]]);
    assert.match(stderr, /still running/);
  });
});

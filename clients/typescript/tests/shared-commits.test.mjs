// Rule T1: concurrent transactions share requests, keep their order for each key, and have their own outcomes.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { ConflictError, ForbiddenError, InvalidError, UnavailableError } from "queen-client";
import { RecordingClient } from "queen-client/testing";
import { gate, limits, loseFirst, range, refuse, setup, until } from "./support.mjs";

const TTL = { ttlSeconds: 600 };
const LATER = { delayMs: 600_000 };

/** The transactions of each request. */
const sent = (to) => to("transaction").map(({ body }) => body.transactions ?? [body]);
const sizes = (to) => sent(to).map((transactions) => transactions.length);
const values = (to) => sent(to).map((transactions) => transactions.map(({ kv }) => kv.at(-1).value));
const outcomes = async (calls) => (await Promise.allSettled(calls)).map(({ value, reason }) => reason ?? value);

describe("concurrent transactions", limits, () => {
  it("share a request, and a lone one has its own route", async (t) => {
    const { client, queue, to } = setup(t);
    const writes = client.transaction();
    writes.push(queue, 0);
    const puts = range(10).map((n) => client.kv.put(queue, `k${n}`, n, TTL));
    const [key] = await Promise.all([client.pushLater(queue, 1, LATER), client.commit(writes), ...puts]);
    assert.deepEqual((await Promise.all(puts)).map(({ value }) => value), range(10));
    assert.equal(await client.timers.cancel(queue, key), true);
    assert.deepEqual([to("transaction").map(({ path }) => path), sizes(to)], [["transaction/batch", "transaction"], [12, 1]]);
  });

  it("keep to the limits of a request", async (t) => {
    const cases = [[{}, 300, "", [256, 44]], [{ batchSize: 3 }, 7, "", [3, 3, 1]], [{ batchSize: 1 }, 3, "", [1, 1, 1]], [{}, 3, "é".repeat(200_000), [2, 1]]];
    for (const [options, count, data, expected] of cases) {
      const { client, queue, to } = setup(t, options);
      await Promise.all(range(count).map(() => client.pushLater(queue, data, { ...LATER, debounce: "d" })));
      assert.deepEqual(sizes(to), expected);
    }
  });

  it("keep their order for one key, whose requests never overlap", async (t) => {
    const held = gate();
    const { client, queue, to } = setup(t, { intercept: ({ body }) => (body?.kv?.[0].value === "first" ? held.opened : undefined) });
    const first = client.kv.put(queue, "k", "first", TTL);
    await until(() => to("transaction").length === 1);
    const writes = client.transaction();
    writes.push(queue, 0);
    writes.put(queue, "k", 2, TTL);
    const calls = [client.kv.put(queue, "k", 1, TTL), client.commit(writes), client.kv.put(queue, "k", 3, TTL), client.kv.put(queue, "k", 4, TTL)];
    await client.kv.put(queue, "other", "passes", TTL);
    held.open();
    await Promise.all([first, ...calls]);
    assert.deepEqual([values(to), (await client.kv.get(queue, "k")).value], [[["first"], ["passes"], [1], [2], [3, 4]], 4]);
  });

  it("keep their order while one awaits the version check or middleware", async (t) => {
    const { client, queue } = setup(t, { middleware: [{ push: ({ data }, next) => (data === "slow" ? new Promise(setImmediate).then(next) : next()) }] });
    const writes = client.transaction();
    writes.push(queue, "slow");
    writes.put(queue, "k", 1, TTL);
    const [key, wasPending] = await Promise.all([
      client.pushLater(queue, 1, { ...LATER, debounce: "d", maxWaitMs: 700_000 }),
      client.timers.cancel(queue, "Default/debounce:d"),
      client.commit(writes),
      client.kv.put(queue, "k", 2, TTL),
    ]);
    assert.deepEqual([key, wasPending, (await client.kv.get(queue, "k")).value], ["Default/debounce:d", true, 2]);
  });

  it("go alone if a lock guards them", async (t) => {
    const { client, queue, to } = setup(t);
    const guard = await client.locks.acquire(queue, TTL);
    const writes = client.transaction();
    writes.put(queue, "c", 1, { ...TTL, guard });
    await Promise.all([client.kv.put(queue, "a", 1, { ...TTL, guard }), client.kv.put(queue, "b", 1, TTL), client.commit(writes)]);
    assert.deepEqual(sizes(to), [1, 1, 1]);
  });

  it("have the results and errors that they would have alone", async (t) => {
    const { client, queue, to } = setup(t);
    const writes = client.transaction();
    writes.put(queue, "absent", 1, { ...TTL, expect: 7 });
    const calls = [() => client.commit(writes), () => client.kv.put("not a namespace", "k", 1, TTL), async () => (await client.kv.put(queue, "k", 2n ** 62n + 1n, TTL)).value];
    const shared = await outcomes(calls.map((call) => call()));
    assert.deepEqual([sizes(to), shared[0].constructor, shared[1].constructor, shared[2]], [[3], ConflictError, InvalidError, 2n ** 62n + 1n]);
    for (const [index, call] of calls.entries()) assert.deepEqual(await outcomes([call()]), [shared[index]]);
  });

  it("take effect once, although a response is lost", async (t) => {
    const { client, queue, to } = setup(t, { intercept: loseFirst(/^transaction/) });
    const counted = await Promise.all(range(20).map(() => client.kv.incr(queue, "n", 1, TTL)));
    assert.deepEqual([counted.map(({ value }) => value - 1), (await client.kv.get(queue, "n")).value], [range(20), 20]);
    assert.deepEqual([sizes(to), to("transaction")[0].text], [[20, 20], to("transaction")[1].text]);
  });

  it("repeat one with a transient status, ahead of later calls for its key", async (t) => {
    let later;
    const intercept = async ({ path, forward }) => {
      if (path !== "transaction/batch") return undefined;
      later = client.kv.incr(queue, "a", 10, TTL);
      const [, second] = await (await forward()).json();
      return Response.json([{ status: 503, body: { error: "no leader" } }, second]);
    };
    const { client, queue, to } = setup(t, { intercept });
    const counted = await Promise.all(["a", "b"].map((key) => client.kv.incr(queue, key, 1, TTL)));
    assert.deepEqual([counted.map(({ value }) => value), (await later).value, sizes(to)], [[1, 1], 11, [2, 1, 1]]);
    assert.ok(to("transaction")[0].text.includes(to("transaction")[1].text));
  });

  it("go alone and in order after a refusal of their request", async (t) => {
    for (const status of [400, 403, 404, 413]) {
      const intercept = ({ path, body }) => (path === "transaction/batch" ? refuse(status) : body?.kv?.[0].value === 1 ? refuse(403) : undefined);
      const { client, queue, to } = setup(t, { intercept });
      const [first, second, third] = await outcomes(range(3).map((n) => client.kv.put(queue, "k", n, TTL)));
      assert.deepEqual([first.value, second.constructor, third.value, values(to)], [0, ForbiddenError, 2, [[0, 1, 2], [0], [1], [2]]]);
    }
  });

  it("are recorded in the order of the calls", async () => {
    const client = new RecordingClient();
    await Promise.all(range(5).map((n) => client.pushLater("q", n, { ...LATER, debounce: `d${n % 2}` })));
    assert.deepEqual(client.enqueued.map(({ payload }) => payload), range(5));
  });

  it("expire one by one: an unsent call is withdrawn, and a sent one is uncertain", async (t) => {
    const held = [gate(), gate()];
    const { client, queue, to } = setup(t, { intercept: ({ path }) => (path.startsWith("transaction") ? held[to("transaction").length - 1].opened : undefined) });
    const put = (value) => client.kv.put(queue, "k", value, TTL);
    /** Returns a function that fires the timer of the call's deadline. */
    const expiring = (value) => {
      const { mock } = t.mock.method(globalThis, "setTimeout");
      const failed = put(value).catch((error) => [error.constructor, error.mayHaveTakenEffect]);
      const [expire] = mock.calls[0].arguments;
      mock.restore();
      return () => (expire(), failed);
    };
    const first = put("first");
    await until(() => to("transaction").length === 1);
    const [expireUnsent, expireSent, neighbour] = [expiring("unsent"), expiring("sent"), put("neighbour")];
    const errors = [await expireUnsent()];
    held[0].open();
    await until(() => to("transaction").length === 2);
    errors.push(await expireSent());
    held[1].open();
    assert.deepEqual(errors, [[UnavailableError, false], [UnavailableError, true]]);
    assert.deepEqual([(await first).applied, (await neighbour).applied, values(to)], [true, true, [["first"], ["sent", "neighbour"]]]);
  });
});

// Rule W30: the acks of a client's workers share requests, and each part has its own pop key and outcome.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { ForbiddenError } from "queen-client";
import { gate, limits, loseFirst, range, refuse, setup, until, url } from "./support.mjs";

const PARTS = "ack/parts";

/** Starts a worker with one slot for each element of `options`, on a queue with three jobs in one partition. Waits until the first jobs run. */
async function team(t, options, clientOptions) {
  const ended = gate();
  // Before the client closes, which waits for the handlers.
  t.after(ended.open);
  const rig = setup(t, clientOptions);
  const join = async (own, index) => {
    const member = { queue: `${rig.queue}.${index}`, jobs: [], finish: undefined };
    for (const n of range(3)) await rig.client.push(member.queue, { index, n });
    const handle = (job) => {
      member.jobs.push(job);
      return Promise.race([ended.opened, new Promise((resolve) => (member.finish = resolve))]);
    };
    member.worker = rig.client.worker(member.queue, "g", handle, { leaseSeconds: 3600, ...own });
    member.ended = member.worker.run().catch((error) => error);
    await until(() => member.jobs.length === 1);
    return member;
  };
  return { ...rig, members: await Promise.all(options.map(join)) };
}

/** Completes the running jobs in one turn of the event loop. */
function finish(members) {
  for (const member of members) member.finish();
}

/** Waits for job `n` of each member, and checks that each job so far has run once, with its own payload. */
async function reach(members, n) {
  for (const { jobs, queue } of members) {
    await until(() => jobs.length > n);
    const expected = range(n + 1).map((n) => [1, JSON.stringify({ index: Number(queue.at(-1)), n })]);
    assert.deepEqual(jobs.map((job) => [job.attempt, job.json]), expected);
  }
}

const released = (to) => to("pops/release").map(({ body }) => `${body.queue} ${body.popKey}`).sort();
const keys = (parts) => parts.map(({ queue, popKey }) => `${queue} ${popKey}`).sort();

describe("the acks of several workers", limits, () => {
  it("share a request, and a lone one has its own route", async (t) => {
    const { members, to, logs } = await team(t, [{}, {}, {}]);
    const [a, b, stopping] = members;
    stopping.worker.stop();
    finish(members);
    await reach([a, b], 1);
    assert.equal(await stopping.ended, undefined);
    const [first, second, third] = to(PARTS)[0].body.parts;
    assert.notEqual(first.popKey, second.popKey);
    assert.deepEqual(Object.keys(third), ["queue", "body"]);
    finish([a]);
    await reach([a], 2);
    assert.deepEqual([to("ack").map(({ path }) => path), logs], [[PARTS, `ack/pop/${a.queue}`], []]);
  });

  it("release the pop of each part after a lost response", async (t) => {
    const { members, to } = await team(t, [{}, {}], { intercept: loseFirst(/^ack\/parts/) });
    finish(members);
    await reach(members, 1);
    assert.deepEqual(released(to), keys(to(PARTS)[0].body.parts));
    assert.deepEqual(to("ack").map(({ path }) => path), [PARTS, "ack/batch", "ack/batch"]);
  });

  it("have their own outcomes", async (t) => {
    let refusedAck;
    const intercept = async ({ path, body, text }) => {
      if (path === "ack/batch" && text.includes(refusedAck.transactionId)) return refuse(403);
      if (path !== PARTS) return undefined;
      [refusedAck] = body.parts[0].body.acknowledgments;
      const [, good] = await (await fetch(`${url}/api/v1/${PARTS}`, { method: "POST", body: JSON.stringify({ parts: body.parts.slice(1) }) })).json();
      return Response.json([{ status: 403, body: { error: "no grant" } }, { status: 503, body: { error: "no leader" } }, good]);
    };
    const { members, to } = await team(t, [{}, {}, {}], { intercept });
    const [refused, unlucky, good] = members;
    finish(members);
    await reach([unlucky, good], 1);
    assert.ok((await refused.ended) instanceof ForbiddenError);
    assert.deepEqual(released(to), keys([to(PARTS)[0].body.parts[1]]));
  });

  it("use their own routes after a refusal of the whole request", async (t) => {
    for (const response of [refuse(404), refuse(403), new Response("<h1>Not Found</h1>", { status: 404 })]) {
      const { members, to } = await team(t, [{}, {}], { intercept: ({ path }) => (path === PARTS ? response : undefined) });
      for (const n of [1, 2]) {
        finish(members);
        await reach(members, n);
      }
      assert.deepEqual([to(PARTS).length, to("ack/pop").length], [1, 2]);
    }
  });

  it("are not held up by hanging acks of other workers", async (t) => {
    const held = gate();
    t.after(held.open);
    const { members, to } = await team(t, [{}, {}, {}], { intercept: ({ path }) => (/^ack\/pop.*[01]$/.test(path) ? held.opened : undefined) });
    for (const [index, member] of members.entries()) {
      finish([member]);
      await until(() => to("ack").length > index);
    }
    await reach([members[2]], 1);
  });

  it("continue when one of their workers gives up", async (t) => {
    const held = gate();
    const { members, to } = await team(t, [{ stopTimeoutMs: 0 }, {}], { intercept: ({ path }) => (path === PARTS ? held.opened : undefined) });
    const [leaving, staying] = members;
    finish(members);
    await until(() => to(PARTS).length === 1);
    leaving.worker.stop();
    await leaving.ended;
    held.open();
    await reach([staying], 1);
    assert.deepEqual([to("ack").length, leaving.jobs.length], [1, 1]);
  });
});

// Exact payloads, and the encode and decode options.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { InvalidError } from "queen-client";
import { makeJob, writesOf } from "queen-client/testing";
import { background, direct, work } from "./host.mjs";
import { limits, payloads, until, url } from "./support.mjs";

async function pushText(queue, text, partition = "p") {
  const item = `{"queue":"${queue}","partition":"${partition}","headers":{"data":"header"},"payload":${text}}`;
  assert.ok((await fetch(`${url}/api/v1/push`, { method: "POST", body: `{"items":[${item}]}` })).ok);
}

describe("job.json", limits, () => {
  const texts = [`{"id":${2n ** 60n + 1n}}`, String.raw`"\\\",}\"data\":"`, '{"messages":[{"data":1.10}],"data":[{}]}', "null", "-1e400"];

  it("has 2^60+1 and every other payload exactly", async (t) => {
    const test = direct(t);
    for (const text of texts) await pushText(test.queue, text);
    assert.deepEqual((await work(test, texts.length, undefined, { prefetch: 3 })).map((job) => job.json), texts);
  });

  it("is not confused by the writes of the commit that popped it", async (t) => {
    const test = direct(t);
    for (const text of texts) await pushText(test.queue, text);
    const jobs = await work(test, texts.length, (job) => job.put("test", test.queue, { data: 0, messages: [{ data: 0 }] }, { ttlSeconds: 60 }));
    assert.deepEqual(jobs.map((job) => job.json), texts);
  });

  it("is also a field of a dead letter", async (t) => {
    const test = direct(t);
    await test.client.configure(test.queue, { retryLimit: 0 });
    await pushText(test.queue, texts[0]);
    await work(test, 1, () => assert.fail("always"));
    assert.deepEqual((await test.client.deadLetters.list(test.queue)).map((letter) => letter.json), [texts[0]]);
  });
});

describe("a large integer", limits, () => {
  const id = 9007199254740993n;

  it("is a bigint in a job, and is passed on exactly", async (t) => {
    const test = direct(t);
    const text = String.raw`{"ids":[${id},-${id},9007199254740991,7,0.12345678901234568,1e+21],"text":"\"${id}\\","n${id}":{"__proto__":${id}}}`;
    await pushText(test.queue, text);
    const [first, second] = await work(test, 2, (job) => job.offset === 0 && job.push(test.queue, job.data, { partition: "p" }));
    assert.deepEqual(first.data.ids, [id, -id, 9007199254740991, 7, 0.12345678901234568, 1e21]);
    assert.equal(first.data.text, `"${id}\\`);
    assert.equal(second.json, text);
  });

  it("is exact in a key and in a test's job", async (t) => {
    const { client, queue } = direct(t);
    await client.kv.put("test", queue, id, { ttlSeconds: 60 });
    assert.equal((await client.kv.get("test", queue)).value, id);
    const job = makeJob(id);
    job.push(queue, { id: job.data });
    assert.deepEqual(writesOf(job).pushes[0].data, { id });
  });
});

describe("a value that JSON would lose", limits, () => {
  it("is refused", async (t) => {
    const { client, queue } = direct(t);
    const values = [new Map([[1, 2]]), { a: [new Set([1])] }, NaN, { a: -Infinity }, { a: { toJSON: () => NaN } }, [1n, NaN]];
    for (const value of values) await assert.rejects(client.push(queue, value), InvalidError);
    await assert.rejects(client.kv.put("test", queue, new Map(), { ttlSeconds: 60 }), InvalidError);
    assert.throws(() => makeJob(1).push(queue, { total: NaN }), /"total" is NaN/);
  });

  it("is accepted if its toJSON replaces it", async (t) => {
    const { client, queue } = direct(t);
    await client.push(queue, [Object.assign(new Set([1]), { toJSON: () => [1] }), null, {}, new Date(0)]);
    assert.deepEqual(await payloads(queue), [[[1], null, {}, "1970-01-01T00:00:00.000Z"]]);
  });
});

describe("encode and decode", limits, () => {
  it("apply to pushes, timers and the pushes of a job", async (t) => {
    const test = direct(t, { encode: String, decode: BigInt });
    const [{ client, queue }, big] = [test, 2n ** 60n + 1n];
    await client.push(queue, big);
    await client.pushLater(queue, big + 2n, { delayMs: 0 });
    const jobs = await work(test, 3, (job) => job.data === big && job.push(queue, big + 4n));
    assert.deepEqual(jobs.map((job) => job.data).sort(), [big, big + 2n, big + 4n]);
  });

  it("refuse an encoder's text that is not one JSON value", async (t) => {
    const { client, queue } = direct(t, { encode: (text) => text });
    for (const text of ['1,"partition":"other"', "", undefined]) await assert.rejects(client.push(queue, text), InvalidError);
    await client.push(queue, "1");
    assert.deepEqual(await payloads(queue), [1]);
  });

  it("fail only the message that cannot be decoded", async (t) => {
    const [test, handled] = [direct(t, { decode: BigInt }), []];
    const { client, queue } = test;
    await client.configure(queue, { retryLimit: 0 });
    for (const [text, partition] of [["1", "a"], ['"two"', "a"], ["3", "a"], ["4", "b"]]) await pushText(queue, text, partition);
    background(test, (job) => handled.push(job.data), { concurrency: 2, prefetch: 3 });
    await until(() => handled.length >= 3);
    assert.deepEqual(handled.sort(), [1n, 3n, 4n]);
    const [letter, ...others] = await client.deadLetters.list(queue);
    assert.deepEqual([letter.data, others], ["two", []]);
    assert.match(letter.errorMessage, /BigInt/);
  });
});

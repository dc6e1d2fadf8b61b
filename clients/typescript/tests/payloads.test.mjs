// Exact payloads, and the encode and decode options.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { InvalidError } from "queen-client";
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

// A kind's handler gets what was enqueued, or the enqueue refuses it. Errors name the field, and quote no value.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { inspect } from "node:util";
import { defineJob, InvalidError } from "queen-client";
import { makeJob, RecordingClient } from "queen-client/testing";
import { z } from "zod";
import { direct } from "./host.mjs";
import { limits, until } from "./support.mjs";

const SECRET = "otp-493817";
const kindOf = (schema, queue = "q") => defineJob({ name: "a", queue, schema });

/** What the handler gets. */
async function delivered(schema, payload, options) {
  const [kind, client] = [kindOf(schema), new RecordingClient(options)];
  await client.enqueue(kind, payload);
  return kind.handle((job) => job.data).run(makeJob(client.enqueued[0].payload));
}

describe("an enqueue", limits, () => {
  it("refuses a payload that the worker's schema would refuse or read differently", async () => {
    const cases = [
      [z.date(), new Date(0)],
      [z.date().refine(async () => true), new Date(0)],
      [z.bigint(), 5n],
      [z.number(), 2 ** 60],
      [z.instanceof(URL), new URL("https://example.test")],
      [z.array(z.string().optional()), [undefined]],
      [z.union([z.date(), z.string().transform((text) => text.length)]), new Date(0)],
      [z.union([z.date(), z.string()]), new Date(0)],
      [z.union([z.date(), z.string()]).refine(async () => true), new Date(0)],
      [z.union([z.instanceof(URL), z.string()]), new URL("https://example.test")],
      [z.array(z.union([z.object({ at: z.date() }), z.object({ at: z.string() })])), [{ at: new Date(0) }]],
      [z.preprocess((price) => Object.assign(price, { cents: price.cents * 100 }), z.object({ cents: z.number() })), { cents: 5 }],
    ];
    for (const [field, value] of cases) {
      const client = new RecordingClient();
      const refusal = { name: "InvalidError", code: "invalid_payload", message: /^invalid payload for a: field[.:]/ };
      await assert.rejects(client.enqueue(kindOf(z.object({ field })), { field: value }), refusal);
      assert.deepEqual(client.enqueued, []);
    }
  });

  it("refuses it in a schedule and in a job's writes", async () => {
    const [kind, payload] = [kindOf(z.object({ at: z.date() })), { at: new Date(0) }];
    await assert.rejects(new RecordingClient().schedule(kind, payload, { name: "n", cron: "0 3 * * *" }), /at: /);
    assert.throws(() => makeJob(1).enqueue(kind, payload), /at: /);
  });

  it("refuses a value whose content JSON would lose, with or without a schema", async (t) => {
    class Money {
      #cents = 5;
      get cents() {
        return this.#cents;
      }
    }
    const binary = [new ArrayBuffer(1), new Blob(["x"]), new Uint8Array(1), new DataView(new ArrayBuffer(1))];
    const others = [new Date(NaN), /x/, new Error(SECRET), Promise.resolve(), new WeakMap(), new URLSearchParams("a=b"), new Money(), Object(NaN)];
    const { client } = direct(t);
    for (const file of [...binary, ...others]) {
      const refusal = { name: "InvalidError", message: /"file" is / };
      for (const schema of [undefined, z.any()]) await assert.rejects(delivered(schema, { file }), refusal);
      await assert.rejects(client.deadLetters.replay("id", { payload: { file } }), refusal);
    }
  });

  it("keeps the conversions of JSON, and the output of a schema", async () => {
    class Point {
      x = 1;
    }
    const [at, text] = [new Date(0), "1970-01-01T00:00:00.000Z"];
    const cases = [
      [undefined, { at, gone: undefined, point: new Point(), bytes: Buffer.from([1]) }, { at: text, point: { x: 1 }, bytes: { type: "Buffer", data: [1] } }],
      [z.object({ at: z.coerce.date() }), { at }, { at }],
      [z.object({ any: z.unknown() }), { any: [at, 5n, -0, undefined, new Point()] }, { any: [text, 5, 0, null, { x: 1 }] }],
      [z.object({ cents: z.number().transform((units) => units * 100) }), { cents: 5, newer: at }, { cents: 500 }],
      [z.object({ id: z.bigint(), note: z.string().optional() }), { id: 2n ** 60n, note: undefined }, { id: 2n ** 60n }],
      [z.object({ tags: z.array(z.string()).transform((tags) => new Set(tags)) }), { tags: ["a"], gone: undefined }, { tags: new Set(["a"]) }],
    ];
    for (const [schema, payload, expected] of cases) assert.deepEqual(await delivered(schema, payload), expected);
  });

  it("accepts a default that differs at each parse", async () => {
    const schema = z.object({ at: z.coerce.date(), id: z.string().default(() => crypto.randomUUID()) });
    for (const each of [schema, schema.refine(async () => true)]) assert.deepEqual((await delivered(each, { at: new Date(0) })).at, new Date(0));
  });

  it("accepts a default with few values, in whatever order they come", async () => {
    for (const rest of [{ note: undefined }, { at: new Date(0) }]) {
      for (let bits = 0; bits < 8; bits++) {
        let parses = 0;
        const variant = z.enum(["a", "b"]).default(() => "ab"[(bits >> parses++) & 1]);
        const schema = z.object({ note: z.string().optional(), at: z.coerce.date().optional(), variant });
        for (const each of [schema, schema.transform((inner) => ({ inner })), schema.refine(async () => true)]) {
          parses = 0;
          await assert.doesNotReject(delivered(each, rest));
        }
      }
    }
  });

  it("tells a Date in a place without a type from one in a union", async () => {
    const [at, text] = [new Date(0), "1970-01-01T00:00:00.000Z"];
    const open = z.object({ any: z.any().refine((value) => new Date(value).getTime() === 0), at: z.coerce.date() });
    for (const each of [open, open.refine(async () => true)]) assert.deepEqual(await delivered(each, { any: at, at }), { any: text, at });
    assert.equal(await delivered(z.unknown(), at), text);
    await assert.rejects(delivered(open.extend({ either: z.date().or(z.string()) }), { any: at, at, either: at }), /for a: either: /);
  });

  it("checks with the options encode and decode, and trusts an encode without a decode", async () => {
    const [kind, encode] = [kindOf(z.date()), (date) => String(date.getTime())];
    for (const decode of [undefined, (text) => new Date(Number(text))]) {
      const client = new RecordingClient({ encode, decode });
      await client.enqueue(kind, new Date(7));
      assert.equal(client.enqueued[0].payload, 7);
    }
    await assert.rejects(new RecordingClient({ encode, decode: () => new Date(8) }).enqueue(kind, new Date(7)), InvalidError);
  });
});

describe("an error about a payload", limits, () => {
  const quoting = [
    z.string().refine(() => false, { error: ({ input }) => `${input} has expired` }),
    z.string().max(3, { error: ({ input }) => `received "${input}"` }),
    z.string().transform((code) => BigInt(code)),
    z.string().transform((code) => JSON.parse(code)),
    z.string().transform((code) => new URL(code)),
  ].map((code) => z.object({ code }));
  const isSilent = (error) => error instanceof InvalidError && !inspect(error).includes(SECRET);

  it("quotes no value at the enqueue", async () => {
    for (const schema of quoting) await assert.rejects(delivered(schema, { code: SECRET }), isSilent);
    await assert.rejects(delivered(quoting[0], { code: SECRET }), { message: "invalid payload for a: code: [value] has expired" });
    await assert.rejects(delivered(undefined, { code: SECRET }, { encode: ({ code }) => code }), isSilent);
    await assert.rejects(new RecordingClient().enqueue(defineJob({ name: "a", queue: "q", key: BigInt }), SECRET), isSilent);
  });

  it("keeps a text that quotes none", async () => {
    const [schema, payload] = [z.object({ n: z.number().lt(100), to: z.email(), via: z.string() }), { n: 100, to: "a", via: "email" }];
    const [n, to] = schema.safeParse(payload).error.issues.map(({ message }) => message);
    await assert.rejects(delivered(schema, payload), { message: `invalid payload for a: n: ${n}; to: ${to}` });
  });

  it("keeps the name of the expected type, also if a value equals it", async () => {
    await assert.rejects(delivered(z.string().min(100), "string"), /expected string to have >=100/);
    await assert.rejects(delivered(z.instanceof(Buffer), Buffer.from("a")), /expected Buffer, received object/);
    await assert.rejects(delivered(z.string().min(100, { error: ({ input }) => `expected ${input}` }), SECRET), isSilent);
  });

  it("quotes no value in a dead letter or a log", async (t) => {
    const cases = [...quoting.map((schema) => [schema, {}]), [undefined, { decode: (text) => BigInt(text) }]];
    for (const [schema, options] of cases) {
      const { client, queue, logs } = direct(t, options);
      await client.configure(queue, { retryLimit: 0 });
      await client.push(queue, { code: SECRET }, { headers: { kind: "a" } });
      void client.workerFor("g", [kindOf(schema, queue).handle(() => {})]).run();
      await until(async () => (await client.deadLetters.list(queue)).length > 0);
      const [{ errorMessage }] = await client.deadLetters.list(queue);
      assert.doesNotMatch([errorMessage, ...logs].join(), new RegExp(SECRET));
    }
  });
});

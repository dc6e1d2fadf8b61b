// Generates schemas and values. Each value arrives as the schema's output, or as the README converts that, or is refused at the enqueue.

import assert from "node:assert/strict";
import { it } from "node:test";
import { inspect } from "node:util";
import { defineJob, InvalidError } from "queen-client";
import { makeJob, RecordingClient } from "queen-client/testing";
import { z } from "zod";

const SEED = Number(process.env.QUEEN_SEED ?? 1);
const CASES = 1000;

/** Mulberry32. */
function randomFrom(state) {
  return (count) => {
    state = (state + 0x6d2b79f5) | 0;
    let bits = Math.imul(state ^ (state >>> 15), state | 1);
    bits ^= bits + Math.imul(bits ^ (bits >>> 7), bits | 61);
    return ((bits ^ (bits >>> 14)) >>> 0) % count;
  };
}

const random = randomFrom(SEED);
const pick = (list) => list[random(list.length)];
const some = (make) => Array.from({ length: random(3) }, make);

const text = () => pick(["", "é😀", '"\\', "\ud800", "12345678901234567890", "1970-01-01T00:00:00.000Z"]);
const number = () => pick([0, 5, -19.99, 1e21, 2 ** 53 - 1, 5e-324]);
const date = () => new Date(random(2 ** 31) * 1000);
const lost = () => pick([new ArrayBuffer(1), new Blob(["x"]), new Date(NaN), new Map([[1, 2]]), new Set([1]), NaN, /x/, new Uint8Array(2), new Error("x")]);

/** A type is a schema and a maker of its values. A safe one must never be refused. */
const type = (schema, make, isSafe) => ({ schema, make, isSafe });
const LEAVES = [
  type(z.string(), text, true),
  type(z.number(), number, true),
  type(z.boolean(), () => pick([true, false]), true),
  type(z.null(), () => null, true),
  type(z.coerce.date(), date, true),
  type(z.number().transform((units) => units * 100), number, true),
  type(z.string().refine(async () => true), text, true),
  type(z.unknown(), () => pick([text, number, date, () => 5n, () => 2n ** 70n])(), true),
  type(z.number(), () => pick([2 ** 60, -0]), false),
  type(z.bigint(), () => pick([5n, -(2n ** 70n)]), false),
  type(z.date(), date, false),
  type(z.string().transform((value) => value.length), text, true),
  type(z.any(), lost, false),
];
const COMPOSITES = [
  (a) => type(z.array(a.schema), () => some(a.make), a.isSafe),
  (a, b) => type(z.tuple([a.schema, b.schema]), () => [a.make(), b.make()], a.isSafe && b.isSafe),
  (a, b) => type(z.object({ a: a.schema, b: b.schema.optional() }), () => ({ a: a.make(), b: pick([b.make(), undefined]) }), a.isSafe && b.isSafe),
  (a) => type(z.record(z.string(), a.schema), () => Object.fromEntries(some((_, n) => [`k${n}`, a.make()])), a.isSafe),
  (a, b) => type(z.union([a.schema, b.schema]), () => pick([a, b]).make(), false),
  (a) => type(a.schema.optional(), () => pick([a.make(), undefined]), false),
  (a) => type(z.set(a.schema), () => new Set(some(a.make)), false),
];

function anyType(depth) {
  return depth === 0 || random(4) === 0 ? pick(LEAVES) : pick(COMPOSITES)(anyType(depth - 1), anyType(depth - 1));
}

/** Applies the README's conversions to `expected`, wherever `actual` has them. */
function converted(expected, actual) {
  if (expected instanceof Date) return typeof actual === "string" ? expected.toISOString() : expected;
  if (typeof expected === "bigint" && Number.isSafeInteger(actual)) return Number(expected);
  if (typeof expected === "number") return typeof actual === "bigint" ? BigInt(String(expected)) : Object.is(actual, 0) ? expected + 0 : expected;
  if (Array.isArray(expected)) return expected.map((item, at) => (item === undefined && actual?.[at] === null ? null : converted(item, actual?.[at])));
  if (expected?.constructor !== Object) return expected;
  const fields = Object.entries(expected).filter(([name, value]) => value !== undefined || name in Object(actual));
  return Object.fromEntries(fields.map(([name, value]) => [name, converted(value, actual?.[name])]));
}

it(`delivers or refuses each generated payload, with the seed ${SEED}`, async () => {
  const [client, counts] = [new RecordingClient(), { delivered: 0, refused: 0 }];
  for (let number = 0; number < CASES; number++) {
    const { schema: field, make, isSafe } = anyType(3);
    const [schema, payload] = [z.object({ field }), { field: make() }];
    const [kind, about] = [defineJob({ name: "a", queue: "q", schema }), `case ${number}: ${inspect(payload, { depth: 9 })}`];
    const error = await client.enqueue(kind, payload).then(() => undefined, (error) => error);
    counts[error ? "refused" : "delivered"] += 1;
    if (error) {
      assert.ok(error instanceof InvalidError && !isSafe && /: field[.:]|"\w+" is /.test(error.message), `${about}: ${error.stack}`);
      continue;
    }
    const actual = await kind.handle((job) => job.data).run(makeJob(client.enqueued.pop().payload)).catch((error) => assert.fail(`${about}: ${error.message}`));
    assert.deepEqual(actual, converted(await schema.parseAsync(payload), actual), about);
  }
  assert.ok(counts.delivered > CASES / 2 && counts.refused > CASES / 10, inspect(counts));
});

// Keys with JSON values.

import type { Commits } from "./commits.js";
import { InvalidError } from "./errors.js";
import { integer, json, objectWith, segment, text } from "./input.js";
import { keyName } from "./key-order.js";
import { checkOptions } from "./known-options.js";
import { Lock } from "./locks.js";
import { bodyOf, commitAlone } from "./transaction.js";
import { having, type Transport } from "./transport.js";

/** Every write says how long its key lives. */
export type Expiry = { ttlSeconds: number; forever?: undefined } | { forever: true; ttlSeconds?: undefined };

export interface Guarded {
  /** The write is committed only while this lock is held. */
  guard?: Lock;
}

export interface DeleteOptions extends Guarded {
  /** The version that the key must have, or 0 if it must not exist. */
  expect?: number;
}

export type PutOptions = Expiry & DeleteOptions;
export type IncrOptions = Expiry & Guarded & { min?: number; max?: number };

export interface KeyValue<T = unknown> {
  key: string;
  value: T;
  version: number;
  expiresAt: string | null;
  updatedAt: string;
}

/** The result of a write. If it was not applied, `value` and `version` are the key's current ones. */
export interface Written<T = unknown> {
  applied: boolean;
  reason?: "exists" | "absent" | "version" | "limit" | "type";
  value: T;
  version: number;
}

const OPTIONS = {
  put: new Set(["ttlSeconds", "forever", "expect", "guard"]),
  incr: new Set(["ttlSeconds", "forever", "min", "max", "guard"]),
  delete: new Set(["expect", "guard"]),
};

/** Encodes a write, preceded by its guard, unless that is renewed in the background. If a `required` write cannot be applied, its transaction is rolled back. */
export function keyWrite(
  op: "put" | "incr" | "delete",
  namespace: string,
  key: string,
  value: unknown,
  options: Partial<PutOptions & IncrOptions> = {},
  required = false,
): string[] {
  checkOptions(op, options, OPTIONS[op]);
  const { ttlSeconds, forever, expect, min, max, guard } = options;
  if (op !== "delete" && (ttlSeconds === undefined) !== (forever === true)) {
    throw new InvalidError("a write of a key needs either ttlSeconds or forever: true");
  }
  if (expect !== undefined) integer("expect", expect, 0);
  // JSON would turn NaN into null, which means "not set".
  for (const [name, number] of Object.entries({ ttlSeconds, min, max, delta: op === "incr" ? value : undefined })) {
    if (number !== undefined && !Number.isFinite(number)) throw new InvalidError(`invalid ${name}: use a finite number`);
  }
  const names = { op, ns: text("namespace", namespace), key: text("key", key) };
  const fields = { ...names, ttlSeconds, forever, expect, min, max, required: required || undefined };
  const write = op === "delete" ? JSON.stringify(fields) : objectWith(fields, op === "put" ? "value" : "delta", value);
  return guard && !guard.isKept ? [json("guard", guard.condition), write] : [write];
}

interface KeyWrite {
  op: string;
  ns: string;
  key: string;
  delta: number;
}

/**
 * A transaction may write each key only once. Increments add up, and a put or a delete replaces an earlier write. The broker refuses
 * any other pair.
 * @internal
 */
export function merged(operations: string[]): string[] {
  if (operations.length < 2) return operations;
  const [result, latest] = [[] as string[], new Map<string, { at: number; write: KeyWrite }>()];
  const withDelta = (write: KeyWrite, delta: number) => JSON.stringify({ ...write, delta });
  for (let text of operations) {
    const write = JSON.parse(text) as KeyWrite;
    if (!["put", "delete", "incr"].includes(write.op) || "expect" in write || "min" in write || "max" in write) {
      result.push(text);
      continue;
    }
    const place = JSON.stringify([write.ns, write.key]);
    let earlier = latest.get(place);
    if (earlier && write.op === "incr") {
      if (withDelta(earlier.write, 0) === withDelta(write, 0)) text = withDelta(write, (write.delta = decimalSum(earlier.write.delta, write.delta)));
      else earlier = undefined;
    }
    const at = earlier?.at ?? result.length;
    latest.set(place, { at, write });
    result[at] = text;
  }
  return result;
}

/** Adds the decimal numbers, as the broker does, so that 0.1 and 0.2 make 0.3. */
function decimalSum(first: number, second: number): number {
  const terms = [first, second].map((number) => {
    const [mantissa, exponent] = number.toExponential().split("e") as [string, string];
    const [whole, fraction = ""] = mantissa.split(".");
    return { digits: BigInt(whole + fraction), exponent: Number(exponent) - fraction.length };
  });
  const least = Math.min(...terms.map(({ exponent }) => exponent));
  const total = terms.reduce((sum, { digits, exponent }) => sum + digits * 10n ** BigInt(exponent - least), 0n);
  return Number(`${total}e${least}`);
}

export class Kv {
  readonly #transport: Transport;
  readonly #commits: Commits;

  /** @internal */
  constructor(transport: Transport, commits: Commits) {
    this.#transport = transport;
    this.#commits = commits;
  }

  /** Resolves to `undefined` if the key does not exist. */
  async get<T = unknown>(namespace: string, key: string): Promise<KeyValue<T> | undefined> {
    const path = `/api/v1/kv/${segment("namespace", namespace)}/${segment("key", key)}`;
    const { body } = await this.#transport.send<KeyValue<T> & { found: boolean }>({ method: "GET", path, accepts: having("found"), needsPermit: true });
    const { found, value, version, expiresAt, updatedAt } = body;
    return found ? { key, value, version, expiresAt, updatedAt } : undefined;
  }

  async put<T>(namespace: string, key: string, value: T, options: PutOptions): Promise<Written<T>> {
    return this.#write(namespace, key, keyWrite("put", namespace, key, value, options), options);
  }

  /** Adds to a counter that starts at 0. A result outside `min` and `max` is not applied. */
  async incr(namespace: string, key: string, delta: number, options: IncrOptions): Promise<Written<number>> {
    return this.#write(namespace, key, keyWrite("incr", namespace, key, delta, options), options);
  }

  async delete(namespace: string, key: string, options: DeleteOptions = {}): Promise<Written> {
    return this.#write(namespace, key, keyWrite("delete", namespace, key, undefined, options), options);
  }

  async #write<T>(namespace: string, key: string, operations: string[], { guard }: Guarded): Promise<Written<T>> {
    const send = async (conditions: string[], limit?: number) => (await commitAlone<Written<T>>(this.#transport, bodyOf("kv", [...conditions, ...operations]), limit)).at(-1)!;
    const guarded = guard && (guard.isKept ? Lock.unchanging([guard], send) : send([]));
    const { applied, reason, value, version } = await (guarded || this.#commits.write<Written<T>>("kv", keyName(namespace, key), operations[0]!));
    return { applied, value, version, ...(reason && { reason }) };
  }
}

// Checks a payload with its kind's schema. The enqueue also checks what the worker's schema will make of the payload's JSON.

import { isDeepStrictEqual, types } from "node:util";
import { describe, InvalidError } from "./errors.js";
import { parseExact } from "./exact-json.js";
import type { Settings } from "./options.js";
import { encodePayload } from "./outgoing.js";
import { redacted, withoutValues } from "./redaction.js";

/** Ends the comparison of a circular output. */
const DEPTH_MAX = 200;
const AFTER_JSON = " (after its conversion to JSON)";

type Issue = { message: string; path?: readonly (PropertyKey | { key: PropertyKey })[] | undefined };
type Validation<Data> = { value: Data; issues?: undefined } | { issues: readonly Issue[] };
type Fields = Record<PropertyKey, unknown>;

/** A validator with the Standard Schema interface, such as one of Zod. */
export interface Schema<Payload, Data = Payload> {
  "~standard": { validate: (value: unknown) => Validation<Data> | Promise<Validation<Data>>; types?: { input: Payload; output: Data } | undefined };
}

type Kind<Data> = { name: string; schema?: Schema<unknown, Data> };

/** The schema's output. It is a promise only if the schema is asynchronous. @internal */
export function validated<Data>({ name, schema }: Kind<Data>, payload: unknown, note = ""): Data | Promise<Data> {
  const output = (validation: Validation<Data>): Data => {
    if (!validation.issues) return validation.value;
    throw invalid(name, validation.issues.map((issue) => describeIssue(issue, payload)).join("; ") + note);
  };
  const fail = (error: unknown): never => {
    throw withoutValues(error, payload, `invalid payload for ${name}`);
  };
  let validation: Validation<Data> | Promise<Validation<Data>>;
  try {
    validation = schema!["~standard"].validate(payload);
  } catch (error) {
    return fail(error);
  }
  return types.isPromise(validation) ? validation.then(output, fail) : output(validation);
}

function invalid(kind: string, reason: string): InvalidError {
  return new InvalidError(`invalid payload for ${kind}: ${reason}`, { code: "invalid_payload" });
}

function describeIssue(issue: Issue, payload: unknown): string {
  const keys = (issue.path ?? []).map((step) => (typeof step === "object" ? step.key : step));
  const { code = "custom", input } = issue as { code?: unknown; input?: unknown };
  // The application's own text can quote any field. A validator's has only the field's value, beside constants of the schema.
  const quotable = code === "custom" ? payload : keys.reduce((value, key) => (value as Fields | undefined)?.[key], payload);
  const message = redacted(issue.message, [quotable, input]);
  return keys.length > 0 ? `${keys.map(String).join(".")}: ${message}` : message;
}

/** `encoded` is the payload's JSON, if that is known. `validation` is set for an asynchronous schema. @internal */
export type Checked = { encoded: string | undefined; validation: Promise<unknown> | undefined };

/** Refuses a payload unless its handler will get the output that the schema has for it here. @internal */
export function checkPayload(settings: Settings, kind: Kind<unknown>, payload: unknown): Checked {
  const before = arrivalOf(settings, payload);
  const output = validated(kind, payload);
  // Neither JSON nor the schema has changed the payload, so the worker's schema gets the same input.
  if (before && "value" in before && isSame(payload, before.value)) return { encoded: before.encoded, validation: types.isPromise(output) ? output : undefined };
  const after = arrivalOf(settings, payload);
  const outputs = [output];
  try {
    if (after && "error" in after) throw invalid(kind.name, `the decode option refuses its JSON: ${redacted(describe(after.error), payload)}`);
    if (after) outputs.push(validated(kind, after.value, AFTER_JSON));
    // A further parse shows which fields differ each time, such as a random default. A schema that changes its input would do so again.
    if (after && after.encoded === before?.encoded) outputs.push(validated(kind, payload));
  } catch (error) {
    if (!outputs.some(types.isPromise)) throw error;
    outputs.push(Promise.reject(error as Error));
  }
  const compare = ([given, arriving, ...again]: unknown[]): void => {
    const changed = after ? differences(given, arriving) : [];
    const varying = new Set(changed.length > 0 ? again.flatMap((other) => differences(given, other)) : []);
    const field = changed.find((path) => !varying.has(path));
    if (field !== undefined) throw invalid(kind.name, `${field && `${field.slice(1)}: `}the handler would get another value${AFTER_JSON}`);
  };
  if (outputs.some(types.isPromise)) return { encoded: after?.encoded, validation: inOrder(outputs).then(compare) };
  compare(outputs);
  return { encoded: after?.encoded, validation: undefined };
}

/** Like `Promise.all`, but it rejects with the error of the first in the list. */
async function inOrder(outputs: unknown[]): Promise<unknown[]> {
  return (await Promise.allSettled(outputs)).map((result) => {
    if (result.status === "rejected") throw result.reason;
    return result.value;
  });
}

/** What a worker with the same options decodes, if that can be known here. */
function arrivalOf(settings: Settings, payload: unknown): ({ encoded: string } & ({ value: unknown } | { error: unknown })) | undefined {
  if (settings.encode && !settings.decode) return undefined;
  let encoded: string;
  try {
    encoded = encodePayload(settings, payload);
  } catch {
    // The push reports this error, unless middleware replaces the payload.
    return undefined;
  }
  try {
    return { encoded, value: (settings.decode ?? parseExact)(encoded) };
  } catch (error) {
    return { encoded, error };
  }
}

function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null;
}

/** Whether both are the same plain data. It takes a fraction of the time of `isDeepStrictEqual`. */
function isSame(given: unknown, decoded: unknown, depth = 0): boolean {
  if (!isObject(given) || !isObject(decoded)) return Object.is(given, decoded);
  if (depth === DEPTH_MAX || Object.getPrototypeOf(given) !== Object.getPrototypeOf(decoded)) return false;
  if (Array.isArray(given)) return given.length === decoded.length && (decoded as unknown as unknown[]).every((item, at) => isSame(given[at], item, depth + 1));
  const names = Object.keys(decoded);
  return given.constructor === Object && names.length === Reflect.ownKeys(given).length && names.every((name) => isSame(given[name], decoded[name], depth + 1));
}

/** The paths at which two outputs differ by more than the conversions that the README lists. Each step starts with a dot. */
function differences(given: unknown, arriving: unknown, path = "", open: unknown[] = []): string[] {
  if (given === arriving || Object.is(given, arriving) || open.includes(given)) return [];
  if (typeof given === "function" && typeof arriving === "function") return [];
  if (typeof given === "bigint" || typeof arriving === "bigint") return isSameInteger(given, arriving) ? [] : [path];
  // JSON omits these from an object, and writes `null` for them in an array.
  const isOmitted = given === undefined || typeof given === "function" || typeof given === "symbol";
  if (isOmitted) return arriving === undefined || (arriving === null && Array.isArray(open.at(-1))) ? [] : [path];
  if (!isObject(given)) return [path];
  if (typeof given.toJSON === "function") {
    const convert = (value: unknown): unknown => (isObject(value) && typeof value.toJSON === "function" ? (value.toJSON as () => unknown)() : value);
    const converted = convert(given);
    if (converted !== given) return differences(converted, convert(arriving), path, [...open, given]);
  }
  if (!isObject(arriving) || Array.isArray(given) !== Array.isArray(arriving)) return [path];
  if (Array.isArray(given) && given.length !== arriving.length) return [path];
  // The content of a Map, for example, is not in its fields.
  if (!Array.isArray(given) && Object.prototype.toString.call(given) !== "[object Object]") return isDeepStrictEqual(given, arriving) ? [] : [path];
  const inner = [...open, given];
  return [...new Set([...Object.keys(given), ...Object.keys(arriving)])].flatMap((name) => differences(given[name], arriving[name], `${path}.${name}`, inner));
}

/** JSON has the shortest digits that identify a number, and those are read as a `bigint` from 2^53. */
function isSameInteger(given: unknown, arriving: unknown): boolean {
  return [given, arriving].every((value) => typeof value === "bigint" || typeof value === "number") && String(given) === String(arriving);
}

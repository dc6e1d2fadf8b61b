// Checks a payload with its kind's schema. The enqueue also checks what the worker's schema will make of the payload's JSON.

import { types } from "node:util";
import { differences, type Fields, hasToJson, isChangedAt, isSame, type Path, valueAt } from "./differences.js";
import { describe, InvalidError } from "./errors.js";
import { parseExact } from "./exact-json.js";
import type { Settings } from "./options.js";
import { encodePayload } from "./outgoing.js";
import { redacted, withoutValues } from "./redaction.js";

const AFTER_JSON = " (after its conversion to JSON)";

type Issue = { message: string; path?: readonly (PropertyKey | { key: PropertyKey })[] | undefined };
type Validation<Data> = { value: Data; issues?: undefined } | { issues: readonly Issue[] };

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
  const keys = keysOf(issue);
  const { code = "custom", input, expected, origin } = issue as Issue & Fields;
  // The application's own text can quote any field. A validator's has only the field's value, beside constants of the schema.
  const quotable = code === "custom" ? payload : valueAt(payload, keys);
  const message = redacted(issue.message, [quotable, input], code === "custom" ? [] : [expected, origin]);
  return withPath(keys, message);
}

function keysOf(issue: Issue): Path {
  return (issue.path ?? []).map((step) => (typeof step === "object" ? step.key : step));
}

function withPath(path: Path, message: string): string {
  return path.length > 0 ? `${path.map(String).join(".")}: ${message}` : message;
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
  const [outputs, isMutated] = [[output], after?.encoded !== before?.encoded];
  try {
    if (after && "error" in after) throw invalid(kind.name, `the decode option refuses its JSON: ${redacted(describe(after.error), payload)}`);
    if (after) outputs.push(validated(kind, after.value, AFTER_JSON));
    // A further parse shows which outputs differ each time, such as the age of a date. A schema that changes its input would do so again.
    if (after && !isMutated) outputs.push(validated(kind, payload));
  } catch (error) {
    if (!outputs.some(types.isPromise)) throw error;
    outputs.push(Promise.reject(error as Error));
  }
  const refuse = (path: Path | undefined): void => {
    if (path) throw invalid(kind.name, withPath(path, `the handler would get another value${AFTER_JSON}`));
  };
  /** Returns the places at which the handler gets what `toJSON` makes of an object of the payload. */
  const compare = ([given, arriving, ...again]: unknown[]): Path[] => {
    if (!after || "error" in after) return [];
    const { changed, converted } = differences(given, arriving);
    // Where the schema has the same input, only chance can change its output, as a random default does.
    const caused = changed.filter((path) => isChangedAt(payload, after.value, isMutated ? [] : path));
    const varying = new Set(caused.length > 0 ? again.flatMap((other) => differences(given, other).changed.map(String)) : []);
    refuse(caused.find((path) => !varying.has(String(path))));
    return converted.filter((path) => hasToJson(valueAt(payload, path)));
  };
  if (outputs.some(types.isPromise)) {
    const validation = inOrder(outputs).then(async (all) => refuse(await firstTyped(settings, kind, payload, compare(all))));
    return { encoded: after?.encoded, validation };
  }
  const typed = firstTyped(settings, kind, payload, compare(outputs));
  // Zod answers with a promise if a synchronous schema throws.
  if (!types.isPromise(typed)) refuse(typed);
  return { encoded: after?.encoded, validation: undefined };
}

/**
 * The first of the places whose type names the class of its object, as a union of `z.date()` and `z.string()` does.
 * Unlike `z.any()`, such a type does not pass on a stand-in of another class. A schema that throws shows nothing.
 */
function firstTyped(settings: Settings, kind: Kind<unknown>, payload: unknown, places: Path[]): Path | undefined | Promise<Path | undefined> {
  const arrival = places.length > 0 ? arrivalOf(settings, payload) : undefined;
  if (!arrival || "error" in arrival) return undefined;
  const standIns = places.map((path) => standIn(valueAt(payload, path) as Fields));
  const find = (validation: Validation<unknown>): Path | undefined => {
    if (!validation.issues) return places.find((path, at) => valueAt(validation.value, path) !== standIns[at]);
    const refused = validation.issues.map(keysOf);
    return places.find((path) => refused.some((keys) => keys.every((key, at) => String(key) === path[at])));
  };
  try {
    for (const [at, path] of places.entries()) {
      const steps = ["value", ...path];
      (valueAt(arrival, steps.slice(0, -1)) as Fields)[steps.at(-1)!] = standIns[at];
    }
    const validation = kind.schema!["~standard"].validate(arrival.value);
    return types.isPromise(validation) ? validation.then(find, () => undefined) : find(validation);
  } catch {
    return undefined;
  }
}

/** It has the object's fields and methods, for a refinement that reads them, but not its class. */
function standIn(object: Fields): object {
  const get = (_: object, key: PropertyKey): unknown => {
    const field = key === Symbol.toStringTag ? undefined : object[key];
    return typeof field === "function" ? field.bind(object) : field;
  };
  return new Proxy({}, { get });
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

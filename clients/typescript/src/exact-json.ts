// JSON that keeps large integers, and refuses the values that `JSON.stringify` would lose.
//
// Both directions use the built-in function alone, unless a cheap test finds such a value. A large
// integer passes through that function as a string with a random prefix.

import { randomUUID } from "node:crypto";
import { types } from "node:util";

/** The length of `Number.MAX_SAFE_INTEGER`. */
const LARGE_DIGITS = 16;

/** Like `JSON.parse`, but an integer beyond `Number.MAX_SAFE_INTEGER` becomes a `bigint`. */
export function parseExact(text: string): unknown {
  const parsed: unknown = JSON.parse(text);
  if (!hasLongDigits(text)) return parsed;
  const mark = randomUUID();
  const marked = markIntegers(text, mark);
  return marked === text ? parsed : withBigInts(JSON.parse(marked), mark);
}

function isDigit(text: string, at: number): boolean {
  const code = text.charCodeAt(at);
  return code >= 48 && code <= 57;
}

/** It reads only every 16th character, unless that is a digit. */
function hasLongDigits(text: string): boolean {
  for (let end = LARGE_DIGITS - 1; end < text.length; ) {
    let at = end;
    while (at > end - LARGE_DIGITS && isDigit(text, at)) at--;
    if (at === end - LARGE_DIGITS) return true;
    end = at + LARGE_DIGITS;
  }
  return false;
}

/** Turns each large integer of valid JSON into a string that starts with `mark`. */
function markIntegers(text: string, mark: string): string {
  let isInString = false;
  // One pattern for a whole string could overflow the stack.
  return text.replace(/\\.|"|-?\d[\d.eE+-]*/g, (token) => {
    if (token === '"') isInString = !isInString;
    const isLarge = !isInString && /^-?\d{16,}$/.test(token) && !Number.isSafeInteger(Number(token));
    return isLarge ? `"${mark}${token}"` : token;
  });
}

/** It does not recurse, so that one deep payload cannot fail a whole response. */
function withBigInts(value: unknown, mark: string): unknown {
  const root = { value };
  const pending: Record<string, unknown>[] = [root];
  for (let holder; (holder = pending.pop()); ) {
    for (const [name, field] of Object.entries(holder)) {
      if (typeof field === "string" && field.startsWith(mark)) holder[name] = BigInt(field.slice(mark.length));
      else if (typeof field === "object" && field !== null) pending.push(field as Record<string, unknown>);
    }
  }
  return root.value;
}

/** Like `JSON.stringify`, but writes a `bigint`, and refuses a value whose content it would lose, such as a `Map`, a `Blob` or `NaN`. */
export function stringifyExact(value: unknown): string | undefined {
  if (isOrdinary(value, 0)) return JSON.stringify(value);
  const mark = randomUUID();
  const text: string | undefined = JSON.stringify(value, function (this: Record<string, unknown>, name, field: unknown) {
    // `toJSON` has turned an invalid date into `null`.
    const lost = field === null && isInvalidDate(this[name]) ? "an invalid Date: use a valid one or null" : lostKind(field);
    if (lost) throw new TypeError(`${name === "" ? "it" : JSON.stringify(name)} is ${lost}`);
    return typeof field === "bigint" ? `${mark}${field}` : field;
  });
  return text?.includes(mark) ? text.replace(new RegExp(`"${mark}(-?\\d+)"`, "g"), "$1") : text;
}

function lostKind(value: unknown): string | undefined {
  if (typeof value === "number") return Number.isFinite(value) ? undefined : `${value}: use a finite number or null`;
  if (typeof value !== "object" || value === null || Array.isArray(value)) return undefined;
  if (types.isNumberObject(value)) return lostKind(Number(value));
  if (types.isStringObject(value) || types.isBooleanObject(value)) return undefined;
  if (types.isMap(value)) return "a Map: use Object.fromEntries";
  if (types.isSet(value)) return "a Set: use an array";
  const type = Object.prototype.toString.call(value).slice("[object ".length, -1);
  if (ArrayBuffer.isView(value) || types.isAnyArrayBuffer(value) || type === "Blob" || type === "File") return `binary data (${type}): use a string, such as base64`;
  if (types.isNativeError(value)) return "an Error: use its message";
  if (Object.keys(value).length > 0) return undefined;
  // Such an object keeps its content where JSON does not look, as a RegExp, a Promise or a class with private fields does.
  const prototype = Object.getPrototypeOf(value) as object | null;
  const hasGetters = prototype !== null && Object.entries(Object.getOwnPropertyDescriptors(prototype)).some(([name, field]) => "get" in field && name !== "__proto__");
  return type !== "Object" || hasGetters ? `an object without enumerable fields (${type}): use plain data, or give it a toJSON method` : undefined;
}

function isInvalidDate(value: unknown): boolean {
  return types.isDate(value) && Number.isNaN(value.getTime());
}

/** Ends the search in a circular value, which `JSON.stringify` then reports. */
const DEPTH_MAX = 64;

/** Whether `JSON.stringify` is known to lose nothing of it. */
function isOrdinary(value: unknown, depth: number): boolean {
  if (typeof value === "number") return Number.isFinite(value);
  if (typeof value !== "object" || value === null) return typeof value !== "bigint";
  if (depth === DEPTH_MAX) return false;
  if ((value as { toJSON?: unknown }).toJSON !== undefined) return value instanceof Date && !Number.isNaN(value.getTime());
  if (Array.isArray(value)) {
    for (let at = 0; at < value.length; at++) if (!isOrdinary(value[at], depth + 1)) return false;
    return true;
  }
  if (value.constructor !== Object && lostKind(value)) return false;
  for (const name in value) if (!isOrdinary((value as Record<string, unknown>)[name], depth + 1)) return false;
  return true;
}

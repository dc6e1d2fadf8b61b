// Removes the values of a payload from the texts of its errors, which reach logs and dead letters.
// Those texts come from the application's schemas and decoders, so the values have to be searched for.

import { inspect } from "node:util";
import { DeadLetter, describe, InvalidError, isOutcome, Retry } from "./errors.js";

const HIDDEN = "[value]";
/** A shorter value is hidden only where the text marks it as one. It would otherwise match ordinary words. */
const WORD_LENGTH_MIN = 3;
/** A value of this length is also hidden inside a word. */
const PART_LENGTH_MIN = 8;
/** Some validators quote only the start of a long value. */
const START_LENGTH = 16;

function valuesOf(root: unknown): string[] {
  const [values, seen] = [new Set<string>(), new Set<unknown>([root])];
  for (const value of seen) {
    if (typeof value === "string") values.add(value).add(value.trim()).add(JSON.stringify(value).slice(1, -1)).add(value.slice(0, START_LENGTH));
    else if (typeof value === "number" || typeof value === "bigint") values.add(String(value));
    else if (typeof value === "object" && value !== null && !ArrayBuffer.isView(value)) for (const field of Object.values(value)) seen.add(field);
  }
  return [...values].filter(Boolean).sort((a, b) => b.length - a.length);
}

function isQuotation(before: string, value: string, after: string): boolean {
  if (value.length >= PART_LENGTH_MIN) return true;
  // A number behind a comparison is the schema's bound.
  if (/\w$|[<>]=?$/.test(before) || /^\w/.test(after)) return false;
  return value.length >= WORD_LENGTH_MIN || /(["'`]|received |was )$/.test(before);
}

/** `types` are the names of the types that the schema expects. A value can equal one by chance. */
export function redacted(text: string, payload: unknown, types: unknown[] = []): string {
  // `JSON.parse` quotes an excerpt.
  text = text.replace(/Unexpected token .* is not valid JSON/s, "the text is not valid JSON");
  for (const value of valuesOf(payload)) {
    if (!text.includes(value)) continue;
    text = text.replaceAll(value, (_, at: number, whole: string) => {
      const before = whole.slice(Math.max(at - 9, 0), at);
      if (before === "expected " && types.includes(value)) return value;
      return isQuotation(before, value, whole.charAt(at + value.length)) ? HIDDEN : value;
    });
  }
  return text;
}

/** Whether the error shows a value of the payload, in its text, its fields or its causes. */
export function revealsValue(error: unknown, payload: unknown): boolean {
  const shown = inspect(error, { depth: 8 }).replace(/\n\s+at .*/g, "");
  return redacted(shown, payload) !== shown;
}

/** What to throw for an error of the application's code that has read a payload. A chosen outcome stays. */
export function withoutValues(error: unknown, payload: unknown, prefix: string): unknown {
  if (isOutcome(error, Retry) || isOutcome(error, DeadLetter) || !revealsValue(error, payload)) return error;
  return new InvalidError(`${prefix}: ${redacted(describe(error), payload)}`, { code: "invalid_payload" });
}

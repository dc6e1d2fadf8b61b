// Refuses the options that a call would otherwise ignore (rule R13).

import { InvalidError } from "./errors.js";

/** What to use instead of the options of other libraries. */
const ADVICE = new Map([
  ["jobId", "transactionId"],
  ["groupId", "partition"],
  ["delay", "pushLater with delayMs"],
  ["delayMs", "pushLater"],
  ["debounce", "pushLater"],
  ["attempts", "the queue's retryLimit"],
  ["backoff", "the queue's retryDelay and retryBackoff"],
  ["lockDuration", "leaseSeconds"],
]);

/** An unknown option may be `undefined`, which asks for nothing. The advice is for calls that take a queue, not a definition. @internal */
export function checkOptions(subject: string, given: object, known: ReadonlySet<string>, hasAdvice = true): void {
  if (typeof given !== "object" || given === null) throw new InvalidError(`invalid ${subject} options: use an object`);
  for (const name in given) {
    if (known.has(name) || (given as Record<string, unknown>)[name] === undefined) continue;
    const advice = (hasAdvice && ADVICE.get(name)) || `one of ${[...known].join(", ")}`;
    throw new InvalidError(`unknown ${subject} option ${JSON.stringify(name)}: use ${advice}`);
  }
}

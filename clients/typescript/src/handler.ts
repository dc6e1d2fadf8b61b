// Calls the application's handler inside its trace and its middleware, and turns what it does into an outcome.

import { types } from "node:util";
import { DeadLetter, describe, explain, InvalidError, isOutcome, Retry } from "./errors.js";
import { GENERATOR } from "./input.js";
import { type Delivery, Job } from "./job.js";
import { keyWrite } from "./kv.js";
import { resultKey, RESULTS } from "./results.js";
import { inConsumerSpan, isTraced } from "./tracing.js";
import type { Writes } from "./writes.js";

/** The broker keeps no more of an error. */
const ERROR_LENGTH_MAX = 8192;

/** @internal */
export const UNSTORABLE = "the result cannot be stored";

/** Returning completes the message, and throwing fails it. See also `Retry` and `DeadLetter`. */
export type Handler<T = unknown> = (job: Job<T>) => unknown;

/** Takes consecutive jobs of one partition. They are completed together, or delivered again one at a time. */
export type BatchHandler<T = unknown> = (jobs: Job<T>[]) => unknown;

/** @internal */
export interface Outcome {
  status: "completed" | "failed" | "retry" | "dlq";
  error?: string;
  delayMs?: number;
  delayKey?: boolean;
  waitingForRoom?: boolean;
  unknownKind?: string;
}

/** @internal */
export const COMPLETED: Outcome = { status: "completed" };

/** @internal */
export function failure(text: string, status: "failed" | "dlq" = "failed"): Outcome {
  return { status, error: text.slice(0, ERROR_LENGTH_MAX).toWellFormed() };
}

/** Never rejects. @internal */
export async function invoke<T>(given: Handler<T> | BatchHandler<T>, delivery: Delivery, resultTtlSeconds?: number): Promise<Outcome> {
  const { workplace, message, writes, followers } = delivery;
  const { settings, group } = workplace;
  writes.locks = [];
  try {
    const job = new Job<T>(delivery);
    const handler: Handler<T> = followers
      ? (first) => (given as BatchHandler<T>)([first, ...followers.map((follower) => new Job<T>(delivery, follower))])
      : (given as Handler<T>);
    const isPlain = settings.handleMiddleware.length === 0 && !isTraced(settings.tracing);
    const value = orOutcome(await (isPlain ? handler(job) : surrounded(handler, job, delivery)));
    delivery.hasReturned = true;
    if (writes.pending.length > 0) await finishPushes(writes);
    if (writes.checkpoint) await writes.checkpoint;
    if (resultTtlSeconds) writes.keys.push(...resultWrite(resultKey(group, message.id), value, resultTtlSeconds));
    return COMPLETED;
  } catch (error) {
    if (isOutcome(error, Retry)) {
      const cause = error.cause === undefined ? undefined : failure(explain(error.cause)).error;
      return { status: "retry", delayMs: error.delayMs, delayKey: error.wholeKey || undefined, waitingForRoom: error.isUncounted || undefined, error: cause };
    }
    if (!isOutcome(error, DeadLetter)) return failure(explain(error));
    return failure(describe(error) + (error.cause === undefined ? "" : `\ncaused by ${explain(error.cause)}`), "dlq");
  } finally {
    writes.isClosed = true;
  }
}

/** Another run would return the same, and repeat the handler's side effects. */
function resultWrite(key: string, value: unknown, ttlSeconds: number): string[] {
  try {
    if (typeof value === "function" || typeof value === "symbol") throw new InvalidError(`its type is ${typeof value}`);
    return keyWrite("put", RESULTS, key, { value }, { ttlSeconds }, true);
  } catch (error) {
    throw new DeadLetter(`${UNSTORABLE}: ${describe(error)}`);
  }
}

function surrounded<T>(handler: Handler<T>, job: Job<T>, { workplace: { settings }, writes }: Delivery): Promise<unknown> {
  const step = async (index: number): Promise<unknown> => {
    const middleware = settings.handleMiddleware[index];
    return orOutcome(await (middleware ? around((next) => middleware.handle!(job, next), () => step(index + 1), writes) : handler(job)));
  };
  return settings.tracing ? inConsumerSpan(job, () => step(0)) : step(0);
}

/** Calls one middleware. It ends only after all that `next` has started, and fails if the last of those runs has (rule W20). */
async function around(middleware: (next: () => Promise<unknown>) => unknown, inner: () => Promise<unknown>, writes: Writes): Promise<unknown> {
  let last: Promise<unknown> | undefined;
  let isOpen = true;
  const next = () => {
    if (!isOpen) return Promise.reject(new InvalidError("the middleware has returned: await or return what next() returns"));
    const run = () => undoneOnFailure(inner, writes);
    last = last ? last.then(run, run) : run();
    // Its failure is read below, also if the middleware ignores it.
    last.catch(() => {});
    return last;
  };
  let value: unknown;
  try {
    value = orOutcome(await middleware(next));
  } finally {
    // A run that ends can start another, from a callback of the middleware.
    for (let awaited; awaited !== last; ) await Promise.allSettled([(awaited = last)]);
    isOpen = false;
  }
  await last;
  return value;
}

async function undoneOnFailure(run: () => Promise<unknown>, writes: Writes): Promise<unknown> {
  if (writes.pending.length > 0) await finishPushes(writes);
  const [messages, keys, timers] = [writes.messages.length, writes.keys.length, writes.timers && new Map(writes.timers)];
  const { guards, checkpoint, locks = [] } = writes;
  const earlierLocks = locks.length;
  try {
    return await run();
  } catch (error) {
    while (writes.pending.length > 0) await Promise.allSettled(writes.pending.splice(0));
    // A checkpoint has taken the writes from before this run.
    [writes.messages.length, writes.keys.length, writes.timers] = writes.checkpoint === checkpoint ? [messages, keys, timers] : [0, 0, undefined];
    writes.guards = guards;
    // Another run may need them.
    await Promise.all(locks.splice(earlierLocks).map((lock) => lock.leave(writes)));
    throw error;
  }
}

async function finishPushes(writes: Writes): Promise<void> {
  while (writes.pending.length > 0) await Promise.all(writes.pending.splice(0));
}

/** Returning an outcome instead of throwing it must not complete the message. */
function orOutcome(returned: unknown): unknown {
  if (isOutcome(returned, Retry) || isOutcome(returned, DeadLetter)) throw returned;
  if (typeof returned === "object" && types.isGeneratorObject(returned)) throw new InvalidError(`invalid handler: ${GENERATOR}`);
  return returned;
}

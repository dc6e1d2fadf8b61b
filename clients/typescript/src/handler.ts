// Calls the application's handler inside its trace and its middleware, and turns what it does into an outcome.

import { DeadLetter, describe, explain, isOutcome, Retry } from "./errors.js";
import { type Delivery, Job } from "./job.js";
import { keyWrite } from "./kv.js";
import { resultKey, RESULTS } from "./results.js";
import { inConsumerSpan, isTraced } from "./tracing.js";

/** The broker keeps no more of an error. */
const ERROR_LENGTH_MAX = 8192;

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
}

/** @internal */
export const COMPLETED: Outcome = { status: "completed" };

/** @internal */
export function failure(text: string, status: "failed" | "dlq" = "failed"): Outcome {
  return { status, error: text.slice(0, ERROR_LENGTH_MAX).toWellFormed() };
}

/** Never rejects. @internal */
export async function invoke<T>(given: Handler<T> | BatchHandler<T>, delivery: Delivery, resultTtlSeconds?: number): Promise<Outcome> {
  const { settings, group, message, writes, followers } = delivery;
  try {
    const job = new Job<T>(delivery);
    const handler: Handler<T> = followers
      ? (first) => (given as BatchHandler<T>)([first, ...followers.map((follower) => new Job<T>(delivery, follower))])
      : (given as Handler<T>);
    const isPlain = settings.handleMiddleware.length === 0 && !isTraced(settings.tracing);
    const value = orOutcome(await (isPlain ? handler(job) : surrounded(handler, job, delivery)));
    while (writes.pending.length > 0) await Promise.all(writes.pending.splice(0));
    if (resultTtlSeconds) {
      writes.keys.push(...keyWrite("put", RESULTS, resultKey(group, message.id), { value }, { ttlSeconds: resultTtlSeconds }, true));
    }
    return COMPLETED;
  } catch (error) {
    if (isOutcome(error, Retry)) return { status: "retry", delayMs: error.delayMs, delayKey: error.wholeKey || undefined };
    if (!isOutcome(error, DeadLetter)) return failure(explain(error));
    return failure(describe(error) + (error.cause === undefined ? "" : `\ncaused by ${explain(error.cause)}`), "dlq");
  } finally {
    writes.isClosed = true;
  }
}

function surrounded<T>(handler: Handler<T>, job: Job<T>, { settings }: Delivery): Promise<unknown> {
  const step = async (index: number): Promise<unknown> => {
    const middleware = settings.handleMiddleware[index];
    return orOutcome(await (middleware ? middleware.handle!(job, () => step(index + 1)) : handler(job)));
  };
  return settings.tracing ? inConsumerSpan(job, () => step(0)) : step(0);
}

/** Returning an outcome instead of throwing it must not complete the message. */
function orOutcome(returned: unknown): unknown {
  if (isOutcome(returned, Retry) || isOutcome(returned, DeadLetter)) throw returned;
  return returned;
}

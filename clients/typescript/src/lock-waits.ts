// Limits how long a job that a lock guards asks for another, so that no two deadlock (rule L3).

import { Retry } from "./errors.js";
import { now } from "./time.js";

/** Lets the other job take the locks first. */
const RETRY_DELAY_MS = 500;
/** Ends the doubling, so that a deadlock of two jobs with many deliveries still ends. */
const PATIENCE_MAX_MS = 3_600_000;

/** For each job, by the name of the lock. */
const waits = new WeakMap<object, Map<string, { askedAt: number; endsAt: number }>>();

/** Throws a `Retry` if the job has been refused for too long. */
export function noteRefusal(job: object, name: string, ttlMs: number): void {
  if (!("isGuarded" in job && job.isGuarded)) return;
  if (!waits.has(job)) waits.set(job, new Map());
  const [locks, askedAt] = [waits.get(job)!, now()];
  const last = locks.get(name);
  const { limitMs, isCounted } = patience(ttlMs, "attempt" in job ? Number(job.attempt) : 1);
  // A job that asks less than once in a TTL is not waiting.
  const endsAt = last && askedAt - last.askedAt <= ttlMs ? last.endsAt : askedAt + limitMs * (1 - Math.random() / 2);
  locks.set(name, { askedAt, endsAt });
  if (askedAt < endsAt) return;
  const retry = new Retry(RETRY_DELAY_MS, { cause: `the lock ${JSON.stringify(name)} is held, perhaps by a job that waits for a guard of this one` });
  throw Object.assign(retry, { isUncounted: !isCounted });
}

/** The longest wait of a delivery. Once that has stopped growing, only `maxDeliveries` can end the repetitions. */
function patience(ttlMs: number, attempt: number): { limitMs: number; isCounted: boolean } {
  const longestMs = Math.max(ttlMs, PATIENCE_MAX_MS);
  return { limitMs: Math.min(ttlMs * 2 ** (attempt - 1), longestMs), isCounted: attempt > 1 && ttlMs * 2 ** (attempt - 2) >= longestMs };
}

export function noteGrant(job: object, name: string): void {
  waits.get(job)?.delete(name);
}

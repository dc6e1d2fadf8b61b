// Limits how long a job that a lock guards asks for another, so that no two deadlock (rule L3).

import { Retry } from "./errors.js";
import { now } from "./time.js";

/** Lets the other job take the locks first. */
const RETRY_DELAY_MS = 500;

/** For each job, by the name of the lock. */
const waits = new WeakMap<object, Map<string, { askedAt: number; endsAt: number }>>();

/** Throws a `Retry` if the job has been refused for too long. */
export function noteRefusal(job: object, name: string, ttlMs: number): void {
  if (!("isGuarded" in job && job.isGuarded)) return;
  if (!waits.has(job)) waits.set(job, new Map());
  const [locks, askedAt] = [waits.get(job)!, now()];
  const last = locks.get(name);
  // A job that asks less than once in a TTL is not waiting.
  const endsAt = last && askedAt - last.askedAt <= ttlMs ? last.endsAt : askedAt + ttlMs * (1 - Math.random() / 2);
  locks.set(name, { askedAt, endsAt });
  if (askedAt < endsAt) return;
  throw new Retry(RETRY_DELAY_MS, { cause: `the lock ${JSON.stringify(name)} is held, perhaps by a job that waits for a guard of this one` });
}

export function noteGrant(job: object, name: string): void {
  waits.get(job)?.delete(name);
}

// Limits how long a job that a lock guards asks for another, so that no two deadlock (rule L3).

import { Retry } from "./errors.js";
import { now } from "./time.js";

/** Lets the other job take the locks first. */
const RETRY_DELAY_MS = 500;
/** The oldest counts are dropped beyond this number. */
const COUNTS_MAX = 10_000;
/** The preset's `maxDeliveries`. Each further attempt may have given way in another process. */
const ATTEMPTS_EXCUSED = 20;
const DOUBLINGS_MAX = 20;

/** For each job, by the name of the lock. `count` is how often it had given way before. */
const waits = new WeakMap<object, Map<string, { askedAt: number; endsAt: number; count: number }>>();
/** How often a message has given way for a lock in this process. A wait that ends in any other way starts anew. */
const counts = new Map<string, number>();

const keyOf = (job: object, name: string) => `${"messageId" in job ? String(job.messageId) : ""}/${name}`;

/** Throws a `Retry` if the job has been refused for too long. */
export function noteRefusal(job: object, name: string, ttlMs: number): void {
  if (!("isGuarded" in job && job.isGuarded)) return;
  if (!waits.has(job)) waits.set(job, new Map());
  const [locks, askedAt, key] = [waits.get(job)!, now(), keyOf(job, name)];
  const last = locks.get(name);
  const elsewhere = Math.min(("attempt" in job ? Number(job.attempt) : 0) - ATTEMPTS_EXCUSED, DOUBLINGS_MAX);
  const count = last?.count ?? Math.max(counts.get(key) ?? 0, elsewhere);
  counts.delete(key);
  // A job that asks less than once in a TTL is not waiting.
  const endsAt = last && askedAt - last.askedAt <= ttlMs ? last.endsAt : askedAt + ttlMs * 2 ** count * (1 - Math.random() / 2);
  locks.set(name, { askedAt, endsAt, count });
  if (askedAt < endsAt) return;
  if (counts.set(key, count + 1).size > COUNTS_MAX) counts.delete(counts.keys().next().value!);
  const retry = new Retry(RETRY_DELAY_MS, { cause: `the lock ${JSON.stringify(name)} is held, perhaps by a job that waits for a guard of this one` });
  throw Object.assign(retry, { isUncounted: true });
}

export function noteGrant(job: object, name: string): void {
  waits.get(job)?.delete(name);
  counts.delete(keyOf(job, name));
}

// The results of jobs. They are keys, and one loop reads those of all waiting callers together.

import { copy, ForbiddenError, InvalidError, JobFailedError, NoResultError, type QueenError, UnavailableError } from "./errors.js";
import { now, sleepUntil } from "./time.js";
import { detached } from "./tracing.js";
import { isObject, listOf, type Transport } from "./transport.js";
import type { Writes } from "./writes.js";

export const RESULTS = "queen-results";
const PAUSE_MIN_MS = 10;
const PAUSE_MAX_MS = 250;
const KEYS_MAX = 200;
/** The broker's default limit for a KV value. */
const VALUE_BYTES_DEFAULT = 65_536;
/** When the broker is first asked whether a job has failed or was cancelled, and how often afterwards. */
const OUTCOME_AFTER_MS = 250;
const OUTCOME_INTERVAL_MS = 1000;

export function resultKey(group: string, messageId: string): string {
  return `${group}/${messageId}`;
}

/** The bytes of a job's result, of the largest value among its other writes of keys, and of all its other writes. @internal */
export type WriteSizes = { result: number; largestKey: number; others: number };

/** The result is the last of the keys. @internal */
export function sizesOf({ messages, keys, timers }: Writes): WriteSizes {
  const valueBytes = (write: string): number => Buffer.byteLength(write.slice(write.indexOf(',"value":')));
  const otherKeys = keys.slice(0, -1);
  const largestKey = otherKeys.reduce((most, write) => (write.startsWith('{"op":"put"') ? Math.max(most, valueBytes(write)) : most), 0);
  const others = [...messages.map(({ json }) => json), ...otherKeys, ...(timers?.values() ?? [])].reduce((sum, write) => sum + Buffer.byteLength(write), 0);
  return { result: valueBytes(keys.at(-1)!), largestKey, others };
}

/** Whether the broker has refused a commit for good because of its result. The refusal does not name the write. @internal */
export function isResultRefused(error: QueenError, { result, largestKey, others }: WriteSizes): boolean {
  if (!(error instanceof InvalidError) || error.code === "job_cancelled") return false;
  if (error.code === "kv_value_too_large") return result >= largestKey;
  return others === 0 || (error.status === 413 && result > Math.max(others, VALUE_BYTES_DEFAULT));
}

interface Waiter {
  key: string;
  /** The message and the group, as an entry of a request for outcomes. */
  place: object | undefined;
  askAt: number;
  /** What the caller gets if the next read finds no result. */
  failure?: JobFailedError;
  resolve(value: unknown): void;
  reject(error: unknown): void;
}

interface Row {
  found: boolean;
  value?: { value?: unknown; error?: string };
}

/** Such an error can concern any one caller of a shared request. */
function isRefusal(error: unknown): boolean {
  return error instanceof ForbiddenError || error instanceof InvalidError;
}

async function inHalves(waiters: Waiter[], send: (half: Waiter[]) => Promise<void>): Promise<void> {
  await send(waiters.slice(0, waiters.length >> 1));
  await send(waiters.slice(waiters.length >> 1));
}

export class Results {
  readonly #transport: Transport;
  readonly #waiters = new Set<Waiter>();
  #isReading = false;
  #pauseMs = PAUSE_MIN_MS;
  #change = new AbortController();

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  wait(key: string, place: object | undefined, timeoutMs: number): Promise<unknown> {
    let waiter: Waiter;
    let timer: NodeJS.Timeout;
    const result = new Promise((resolve, reject) => {
      const askAt = now() + (timeoutMs > OUTCOME_INTERVAL_MS ? OUTCOME_AFTER_MS : 0);
      this.#waiters.add((waiter = { key, place, askAt, resolve, reject }));
      const text = `no result within ${timeoutMs} ms: the job has not ended, or its worker has no resultTtlSeconds`;
      timer = setTimeout(() => reject(new NoResultError(text)), timeoutMs);
    });
    this.#pauseMs = PAUSE_MIN_MS;
    this.#change.abort();
    if (!this.#isReading) void detached(() => this.#read());
    return result.finally(() => {
      clearTimeout(timer);
      this.#waiters.delete(waiter);
      if (this.#waiters.size === 0) this.#change.abort();
    });
  }

  async #read(): Promise<void> {
    this.#isReading = true;
    while (this.#waiters.size > 0) {
      this.#change = new AbortController();
      for (const waiters = [...this.#waiters]; waiters.length > 0; ) {
        const some = waiters.splice(0, KEYS_MAX);
        await this.#askOutcomes(some.filter(({ place, askAt }) => place && askAt <= now()));
        await this.#readSome(some);
        // Stays below the broker's limit on reads of keys.
        await sleepUntil(now() + PAUSE_MIN_MS);
      }
      this.#pauseMs = Math.min(this.#pauseMs * 1.5, PAUSE_MAX_MS);
      await sleepUntil(now() + this.#pauseMs - PAUSE_MIN_MS, this.#change.signal);
    }
    this.#isReading = false;
  }

  async #askOutcomes(waiters: Waiter[]): Promise<void> {
    if (waiters.length === 0) return;
    const body = JSON.stringify({ entries: waiters.map(({ place }) => place) });
    const accepts = (body: unknown) => isObject(body) && listOf(waiters.length, "outcome")(body.entries);
    const call = { path: "/api/v1/outcomes", body, accepts, repeat: "never" } as const;
    let entries: { outcome: string | null; error?: string }[] = [];
    try {
      ({ entries } = (await this.#transport.send<{ entries: typeof entries }>(call)).body);
    } catch (error) {
      // Any other error is ignored: the read of the keys reports an outage or a bad token.
      if (isRefusal(error)) {
        if (waiters.length > 1) return inHalves(waiters, (half) => this.#askOutcomes(half));
        waiters[0]!.place = undefined;
      }
    }
    waiters.forEach((waiter, index) => {
      const { outcome, error = "the job has failed" } = entries[index] ?? {};
      waiter.askAt = now() + OUTCOME_INTERVAL_MS;
      if (outcome === "failed") waiter.failure = new JobFailedError(error);
      else if (outcome === "cancelled") waiter.failure = new JobFailedError("the job was cancelled", { code: "cancelled" });
    });
  }

  async #readSome(waiters: Waiter[]): Promise<void> {
    const body = JSON.stringify(waiters.map(({ key }) => ({ op: "get", ns: RESULTS, key })));
    const accepts = (body: unknown) => isObject(body) && listOf(waiters.length, "found")(body.results);
    const progress = { isWanted: () => this.#waiters.size > 0, isUncertain: false };
    try {
      const reply = await this.#transport.send<{ results: Row[] }>({ path: "/api/v1/kv", body, accepts, progress });
      reply.body.results.forEach(({ found, value }, index) => {
        if (value?.error !== undefined) waiters[index]!.reject(new JobFailedError(value.error));
        else if (found) waiters[index]!.resolve(value?.value);
        else if (waiters[index]!.failure) waiters[index]!.reject(waiters[index]!.failure);
      });
    } catch (error) {
      if (isRefusal(error) && waiters.length > 1) return inHalves(waiters, (half) => this.#readSome(half));
      if (!(error instanceof UnavailableError)) for (const waiter of waiters) waiter.reject(copy(error as QueenError, false));
    }
  }
}

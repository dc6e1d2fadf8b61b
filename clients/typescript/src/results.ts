// The results of jobs. They are keys, and one loop reads those of all waiting callers together.

import { copy, JobFailedError, NoResultError, type QueenError, UnavailableError } from "./errors.js";
import { now, sleepUntil } from "./time.js";
import { detached } from "./tracing.js";
import { isObject, listOf, type Transport } from "./transport.js";

export const RESULTS = "queen-results";
const PAUSE_MIN_MS = 10;
const PAUSE_MAX_MS = 250;
const KEYS_MAX = 200;

export function resultKey(group: string, messageId: string): string {
  return `${group}/${messageId}`;
}

interface Waiter {
  key: string;
  resolve(value: unknown): void;
  reject(error: unknown): void;
}

interface Row {
  found: boolean;
  value?: { value?: unknown; error?: string };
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

  wait(key: string, timeoutMs: number): Promise<unknown> {
    let waiter: Waiter;
    let timer: NodeJS.Timeout;
    const result = new Promise((resolve, reject) => {
      this.#waiters.add((waiter = { key, resolve, reject }));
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
        await this.#readSome(waiters.splice(0, KEYS_MAX));
        // Stays below the broker's limit on reads of keys.
        await sleepUntil(now() + PAUSE_MIN_MS);
      }
      this.#pauseMs = Math.min(this.#pauseMs * 1.5, PAUSE_MAX_MS);
      await sleepUntil(now() + this.#pauseMs - PAUSE_MIN_MS, this.#change.signal);
    }
    this.#isReading = false;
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
      });
    } catch (error) {
      if (!(error instanceof UnavailableError)) for (const waiter of waiters) waiter.reject(copy(error as QueenError, false));
    }
  }
}

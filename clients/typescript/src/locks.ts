// Expiring locks and semaphores. Each acquisition has an owner, so that a repeated request finds its own permit.

import { randomUUID } from "node:crypto";
import { ConflictError, describe, UnavailableError } from "./errors.js";
import { integer, text } from "./input.js";
import { checkOptions } from "./known-options.js";
import { noteGrant, noteRefusal } from "./lock-waits.js";
import { now, onAbort, sleepUntil, TIMER_MAX_MS } from "./time.js";
import { detached } from "./tracing.js";
import { type Call, isObject, listOf, type Transport } from "./transport.js";
import type { Writes } from "./writes.js";

/** Fractions of the TTL. */
const RENEW_AFTER = 1 / 3;
const LOST_AFTER = 0.8;
const GIVE_BACK_MS = 5000;

const OPTIONS = new Set(["ttlSeconds", "limit", "owner", "renew", "job"]);

export interface LockOptions {
  ttlSeconds: number;
  /** The number of permits of a semaphore. Default: 1. */
  limit?: number;
  /** Calls with the same owner get the same permit. Default: a random UUID. */
  owner?: string;
  /** Renews the lock until it is released or lost, or the client is closed. Default: false. */
  renew?: boolean;
  /**
   * If this job is cancelled after the call, the lock counts as lost and is no longer renewed. If
   * another lock guards the job, calls that are refused for up to a TTL end with a `Retry`, which
   * does not count towards `maxDeliveries`. That time doubles whenever it happens.
   */
  job?: { readonly signal: AbortSignal };
}

interface Permit {
  acquired?: boolean;
  renewed?: boolean;
  slot: number;
  token: number;
  guard: object;
  /** When its request was sent. */
  sentAt: number;
}

async function send(transport: Transport, operation: object, options?: Partial<Call>): Promise<Permit> {
  const accepts = (body: unknown) => isObject(body) && listOf(1, "op")(body.results);
  const reply = await transport.send<{ results: [Permit] }>({ path: "/api/v1/locks", body: JSON.stringify([operation]), accepts, ...options });
  return { ...reply.body.results[0], sentAt: reply.sentAt };
}

/** A permit. It expires after its TTL unless it is renewed. */
export class Lock {
  readonly #transport: Transport;
  readonly #ttlSeconds: number;
  #permit: Permit;
  /** The last operation. A renewal changes the token, so the next operation waits for it. */
  #last: Promise<unknown> = Promise.resolve();
  readonly #lost = new AbortController();
  /** Ends the renewals in the background. */
  #kept: AbortController | undefined;
  /** The writes of the unfinished jobs that it guards. */
  readonly #jobs = new Set<Writes>();
  #isReleaseDue = false;
  readonly name: string;
  readonly owner: string;

  /** @internal */
  constructor(transport: Transport, name: string, owner: string, ttlSeconds: number, permit: Permit) {
    this.#transport = transport;
    this.#ttlSeconds = ttlSeconds;
    this.#permit = permit;
    this.name = name;
    this.owner = owner;
  }

  /** The fencing token. It increases with every grant and renewal. */
  get token(): number {
    return this.#permit.token;
  }

  /** @internal The KV operation that fails unless the permit still has this token. */
  get condition(): object {
    return this.#permit.guard;
  }

  /** Aborted when a renewal finds the lock lost. With `renew`, also when 80% of the TTL has passed without one. */
  get signal(): AbortSignal {
    return this.#lost.signal;
  }

  /** @internal */
  get isKept(): boolean {
    return this.#kept !== undefined;
  }

  /** Starts the TTL again. Resolves to false if the lock is lost. */
  renew(): Promise<boolean> {
    return this.#renew();
  }

  /**
   * Does nothing if the lock is lost or already released. If it guards a write of a running job,
   * this resolves at once, and the worker releases the lock when that job has ended.
   */
  async release(): Promise<void> {
    this.#isReleaseDue = true;
    if (this.#jobs.size === 0) await this.#release();
  }

  /** @internal Returns whether the job must call `leave`. */
  holdFor(job: Writes): boolean {
    if (this.#isReleaseDue || this.#jobs.has(job)) return false;
    this.#jobs.add(job);
    return true;
  }

  /** @internal Carries out a release that has waited for the job (rule L2). Never rejects. */
  async leave(job: Writes): Promise<void> {
    this.#jobs.delete(job);
    if (!this.#isReleaseDue || this.#jobs.size > 0) return;
    const end = now() + Math.min(this.#ttlSeconds * 1000, this.#transport.settings.timeoutMs);
    try {
      await this.#release({ deadline: () => end, attemptTimeoutMs: this.#attemptTimeoutMs });
    } catch (error) {
      this.#transport.log(`cannot release the lock ${JSON.stringify(this.name)}, so it is held until its TTL: ${describe(error)}`);
    }
  }

  #release(options?: Partial<Call>): Promise<unknown> {
    this.#kept?.abort();
    return this.#inTurn(() => this.#send({ op: "release" }, { ...options, needsPermit: true }));
  }

  /** @internal Renews it until it is released or lost. */
  async keep(): Promise<void> {
    const [ttlMs, { signal: stop }] = [this.#ttlSeconds * 1000, (this.#kept = new AbortController())];
    const deadline = () => this.#permit.sentAt + ttlMs * LOST_AFTER;
    const attemptTimeoutMs = this.#attemptTimeoutMs;
    // A renewal can wait for a commit that hangs.
    const watch = setInterval(() => now() >= deadline() && this.lose(), Math.min(ttlMs / 20, TIMER_MAX_MS));
    stop.addEventListener("abort", () => clearInterval(watch));
    while (!stop.aborted) {
      await sleepUntil(this.#permit.sentAt + ttlMs * RENEW_AFTER, stop);
      try {
        if (!stop.aborted) await this.#renew({ deadline, stop, attemptTimeoutMs, pauseMaxMs: ttlMs / 10 });
      } catch (error) {
        if (!stop.aborted) this.#transport.log(`cannot renew the lock ${JSON.stringify(this.name)}: ${describe(error)}`);
        await sleepUntil(now() + ttlMs / 10, stop);
      }
    }
  }

  /** @internal */
  lose(): void {
    if (this.#kept?.signal.aborted) return;
    this.#kept?.abort();
    this.#lost.abort(new ConflictError(`the lock ${JSON.stringify(this.name)} is lost`, { code: "lock_lost" }));
  }

  /** @internal Runs `work` while none of the locks is renewed. It takes all their turns at once, so two calls cannot wait for each other. */
  static unchanging<T>(locks: Lock[], work: (conditions: string[], attemptTimeoutMs: number) => Promise<T>): Promise<T> {
    const limit = Math.min(...locks.map((lock) => lock.#attemptTimeoutMs));
    const result = Promise.allSettled(locks.map((lock) => lock.#last)).then(() => work(locks.map((lock) => JSON.stringify(lock.condition)), limit));
    for (const lock of locks) lock.#last = result;
    return result;
  }

  /** The limit for an attempt that has the turn. It leaves time for others before the lock is lost. */
  get #attemptTimeoutMs(): number {
    return Math.min(Math.max((this.#ttlSeconds * 1000) / 5, 500), this.#transport.settings.attemptTimeoutMs);
  }

  #renew(options?: Partial<Call>): Promise<boolean> {
    return this.#inTurn(async () => {
      const permit = await this.#send({ op: "renew", owner: this.owner, ttlSeconds: this.#ttlSeconds }, options);
      if (permit.renewed) this.#permit = permit;
      else this.lose();
      return permit.renewed === true;
    });
  }

  #send(fields: object, options?: Partial<Call>): Promise<Permit> {
    return send(this.#transport, { ...fields, name: this.name, slot: this.#permit.slot, token: this.token }, options);
  }

  #inTurn<T>(operation: () => Promise<T>): Promise<T> {
    const result = this.#last.then(operation, operation);
    this.#last = result;
    return result;
  }
}

export class Locks {
  readonly #transport: Transport;
  readonly #kept = new Set<Lock>();

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Does not wait: resolves to `undefined` if every permit is held. */
  async acquire(name: string, options: LockOptions): Promise<Lock | undefined> {
    checkOptions("lock", options, OPTIONS);
    const ttlSeconds = integer("ttlSeconds", options.ttlSeconds, 1);
    const [limit, owner] = [integer("limit", options.limit ?? 1, 1), text("owner", options.owner ?? randomUUID())];
    const { job } = options;
    // A handler that is already cancelled takes the lock to clean up.
    const cancelled = job?.signal.aborted ? undefined : job?.signal;
    const operation = { op: "acquire", name: text("name", name), ttlSeconds, limit, owner };
    const permit = await send(this.#transport, operation, { needsPermit: true }).catch((error: unknown) => {
      // A caller that has chosen the owner can ask again, or may hold the permit already.
      if (error instanceof UnavailableError && error.mayHaveTakenEffect && !options.owner) void this.#giveBack(operation);
      throw error;
    });
    if (!permit.acquired) {
      if (job) noteRefusal(job, name, ttlSeconds * 1000);
      return undefined;
    }
    if (job) noteGrant(job, name);
    const lock = new Lock(this.#transport, name, owner, ttlSeconds, permit);
    const unwatch = cancelled && onAbort(cancelled, () => lock.lose());
    if (options.renew) {
      this.#kept.add(lock);
      void detached(() => lock.keep()).then(() => {
        this.#kept.delete(lock);
        unwatch?.();
      });
    }
    if (cancelled?.aborted) lock.lose();
    return lock;
  }

  /** Repeats an acquisition whose caller has left, because a release needs its token. */
  async #giveBack(acquisition: { name: string }): Promise<void> {
    const [{ name }, end] = [acquisition, now() + GIVE_BACK_MS];
    try {
      const { acquired, slot, token } = await send(this.#transport, acquisition, { deadline: () => end });
      if (acquired) await send(this.#transport, { op: "release", name, slot, token }, { deadline: () => end + GIVE_BACK_MS });
    } catch (error) {
      this.#transport.log(`cannot release the lock ${JSON.stringify(name)}, so it may be held until its TTL: ${describe(error)}`);
    }
  }

  /** @internal */
  close(): void {
    for (const lock of this.#kept) lock.lose();
  }
}

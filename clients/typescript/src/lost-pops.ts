// Gives back what a pop may have leased if its response was lost (rule W24).

import { describe } from "./errors.js";
import { now, sleepUntil } from "./time.js";
import { having, type Transport } from "./transport.js";

const REQUESTS_MAX = 8;
const KEYS_MAX = 1024;
const LIMITS = { attemptTimeoutMs: 2000, pauseMaxMs: 250, isAside: true };
/** How long a stop waits for a release. */
const STOP_WAIT_MS = 2000;
const STOP_STEP_MS = 10;

interface Release {
  /** After this time, any lease of the key has expired. */
  deadline: number;
  onReleased: (() => void) | undefined;
  request?: AbortController;
}

export class LostPops {
  /** By key, the oldest first. */
  readonly #releases = new Map<string, Release>();
  #addedAt = 0;
  #isClosed = false;

  constructor(
    readonly transport: Transport,
    readonly plan: { queue: string; group: string; leaseMs: number },
    readonly onFailure: (reason: string) => void,
  ) {}

  add(key: string, waitMs = 0, onReleased?: () => void): void {
    if (this.#isClosed || this.#releases.has(key)) return;
    // In an outage, the first keys are those that reached a leader.
    if (this.#releases.size === KEYS_MAX) return this.onFailure("too many pops were lost to release them all");
    this.#addedAt = now();
    this.#releases.set(key, { deadline: now() + waitMs + this.plan.leaseMs, onReleased });
    this.#dispatch();
  }

  remove(key: string): void {
    this.#releases.get(key)?.request?.abort();
    if (this.#releases.delete(key)) this.#dispatch();
  }

  async close(stoppedAt: number, signal: AbortSignal): Promise<void> {
    const end = Math.max(stoppedAt, this.#addedAt) + STOP_WAIT_MS;
    this.#isClosed = true;
    while (this.#releases.size > 0 && now() < end && !signal.aborted) await sleepUntil(now() + STOP_STEP_MS);
    if (this.#releases.size > 0) this.#warn("the worker has stopped");
    for (const { request } of this.#releases.values()) request?.abort();
    this.#releases.clear();
  }

  #dispatch(): void {
    let count = 0;
    for (const [key, release] of this.#releases) {
      if (++count > REQUESTS_MAX) return;
      if (!release.request) void this.#send(key, release);
    }
  }

  async #send(popKey: string, release: Release): Promise<void> {
    const { signal } = (release.request = new AbortController());
    const body = JSON.stringify({ popKey, queue: this.plan.queue, consumerGroup: this.plan.group });
    const call = { ...LIMITS, path: "/api/v1/pops/release", body, accepts: having("released"), signal, onFailure: this.onFailure };
    try {
      await this.transport.send({ ...call, deadline: () => release.deadline });
      release.onReleased?.();
    } catch (error) {
      const isRefused = !signal.aborted && now() < release.deadline;
      if (isRefused) this.#warn(describe(error));
    }
    this.remove(popKey);
  }

  #warn(reason: string): void {
    this.transport.log(`cannot release a lost pop of queue ${JSON.stringify(this.plan.queue)}, so any message that it took waits for its lease: ${reason}`);
  }
}

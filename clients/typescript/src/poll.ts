// The length of a long poll, and the requests that end it (rule W21).

import { randomUUID } from "node:crypto";
import { describe } from "./errors.js";
import type { LostPops } from "./lost-pops.js";
import { now, sleepUntil } from "./time.js";
import type { PopKeys, Progress, Transport } from "./transport.js";

const SHORTEST_MS = 1000;
/** Below the usual timeouts of proxies. */
const LONGEST_MS = 20_000;
/** An end is repeated, because a new leader does not know of it. */
const END_INTERVAL_MS = 250;
/** An end that a proxy has passed to a frozen node must not hold up the next one. */
const END_TIMEOUT_MS = 2000;
/** The broker responds within this time after a poll's timeout, even without a leader. */
const OVERRUN_MS = 1500;
/** Times from the beginning of a stop. */
const RELEASE_AFTER_MS = 1000;
const STOP_WAIT_MIN_MS = 2000;

export class Poll implements PopKeys {
  readonly id: string = randomUUID();
  readonly waitMs: number;
  /** A long poll gets no more time than the shortest one, so that a frozen node is left as soon. */
  readonly timeoutMs: number;
  /** `isUncertain` tells whether the running attempt was sent. */
  readonly progress: Progress = { isWanted: () => true, isUncertain: false };
  readonly #transport: Transport;
  #ending: AbortController | undefined;
  readonly #lostPops: LostPops;
  readonly #abandoned = new AbortController();
  #stopping: AbortController | undefined;
  /** Those of the latest attempt. */
  #key = "";
  #sentAt = 0;
  readonly #onAttempt: (key: string) => void;

  constructor(transport: Transport, lostPops: LostPops, leaseMs: number, limitMs: number, onAttempt: (key: string) => void) {
    this.#onAttempt = onAttempt;
    const { attemptTimeoutMs } = transport.settings;
    const longMs = Math.round(Math.min(leaseMs * 0.3, attemptTimeoutMs - SHORTEST_MS, LONGEST_MS));
    this.#transport = transport;
    this.#lostPops = lostPops;
    this.waitMs = Math.min(Math.max(longMs, SHORTEST_MS), limitMs);
    this.timeoutMs = SHORTEST_MS + attemptTimeoutMs;
  }

  get signal(): AbortSignal {
    return this.#abandoned.signal;
  }

  next(): string {
    this.#sentAt = now();
    this.progress.isUncertain = false;
    this.#onAttempt((this.#key = randomUUID()));
    return this.#key;
  }

  lost(key: string): void {
    if (!this.signal.aborted) this.#lostPops.add(key, this.waitMs);
  }

  /** Limits how long a stopping worker waits for the response. It never rejects. */
  async stop(): Promise<void> {
    if (this.#stopping) return;
    const [{ signal }, stoppedAt] = [(this.#stopping = new AbortController()), now()];
    await sleepUntil(stoppedAt + RELEASE_AFTER_MS, signal);
    if (!signal.aborted && this.progress.isUncertain) {
      this.#lostPops.add(this.#key, this.waitMs, () => this.#abandoned.abort());
      await sleepUntil(Math.max(this.#sentAt + this.waitMs + OVERRUN_MS, stoppedAt + STOP_WAIT_MIN_MS), signal);
    }
    if (!signal.aborted) this.abandon();
  }

  abandon(): void {
    if (this.progress.isUncertain && !this.signal.aborted) {
      const queue = JSON.stringify(this.#lostPops.plan.queue);
      this.#transport.log(`the worker of queue ${queue} abandoned a long poll: any message that it took waits for its lease`);
    }
    this.#abandoned.abort();
    this.#lostPops.remove(this.#key);
  }

  /** Asks the broker to respond, until `close` is called. It never rejects. */
  async end(queue: string, consumerGroup: string, onFailure: (reason: string) => void): Promise<void> {
    if (this.#ending) return;
    const { signal } = (this.#ending = new AbortController());
    const body = JSON.stringify({ pollId: this.id, queue, consumerGroup });
    const attemptTimeoutMs = Math.min(this.#transport.settings.attemptTimeoutMs, END_TIMEOUT_MS);
    const accepts = (body: unknown) => body === undefined;
    while (!signal.aborted) {
      try {
        await this.#transport.send({ path: "/api/v1/polls/end", body, accepts, attemptTimeoutMs, repeat: "never", signal });
      } catch (error) {
        if (!signal.aborted) onFailure(describe(error));
      }
      await sleepUntil(now() + END_INTERVAL_MS, signal);
    }
  }

  close(isAnswered: boolean): void {
    if (isAnswered) this.#lostPops.remove(this.#key);
    this.#stopping?.abort();
    this.#ending?.abort();
  }
}

// The length of a long poll, and the request that ends it (rule W21).

import { randomUUID } from "node:crypto";
import { describe } from "./errors.js";
import { now, sleepUntil } from "./time.js";
import type { Progress, Transport } from "./transport.js";

/** The length of a poll that cannot be ended. A stop waits for its response. */
const SHORT_MS = 1000;
/** Below the usual timeouts of proxies. */
const LONGEST_MS = 20_000;
/** An end is repeated, because a new leader does not know of it. */
const END_INTERVAL_MS = 250;
/** An end that a proxy has passed to a frozen node must not hold up the next one. */
const END_TIMEOUT_MS = 2000;
/** The broker responds within this time after a poll's timeout, even without a leader. */
const OVERRUN_MS = 2000;

export class Poll {
  readonly id: string = randomUUID();
  readonly waitMs: number;
  /** A long poll gets no more time than a short one, so that a frozen node is left as soon. */
  readonly timeoutMs: number;
  /** `isUncertain` tells whether the running attempt was sent. */
  readonly progress: Progress = { isWanted: () => true, isUncertain: false };
  readonly #transport: Transport;
  readonly #canEnd: boolean;
  #ending: AbortController | undefined;

  constructor(transport: Transport, leaseMs: number) {
    const { attemptTimeoutMs } = transport.settings;
    const longMs = Math.round(Math.min(leaseMs * 0.3, attemptTimeoutMs - SHORT_MS, LONGEST_MS));
    this.#transport = transport;
    this.#canEnd = transport.canEndPolls;
    this.waitMs = this.#canEnd ? Math.max(longMs, SHORT_MS) : SHORT_MS;
    this.timeoutMs = SHORT_MS + attemptTimeoutMs;
  }

  /** How long a stop waits for the response. A poll that was sent can take messages until then. */
  get graceMs(): number {
    return (this.progress.isUncertain ? this.waitMs : SHORT_MS) + OVERRUN_MS;
  }

  /** Asks the broker to respond, until `close` is called. It never rejects. */
  async end(queue: string, consumerGroup: string, onFailure: (reason: string) => void): Promise<void> {
    if (!this.#canEnd || this.#ending) return;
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

  close(): void {
    this.#ending?.abort();
  }
}

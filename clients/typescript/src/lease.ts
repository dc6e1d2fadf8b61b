// A lease on the partitions of one pop, and its renewal.
//
// The broker starts a lease at some time between a request and its response. The worker therefore counts from before it sent
// the request, and compares no times with the broker.

import { describe, UnavailableError } from "./errors.js";
import { now, sleepUntil } from "./time.js";
import { having, type Transport } from "./transport.js";

/** Fractions of the lease's length. */
const RENEW_AFTER = 1 / 3;
const CANCEL_AFTER = 0.8;
const ATTEMPT_TIMEOUT_MIN_MS = 500;

export interface LeaseEvents {
  /** The lease has ended or is about to. */
  lost(reason: string): void;
  /** An attempt has failed, and will be repeated. */
  failed: (reason: string) => void;
}

export class Lease {
  readonly id: string;
  readonly #transport: Transport;
  readonly #lengthMs: number;
  readonly #events: LeaseEvents;
  readonly #end = new AbortController();
  /** When the request was sent that granted or last renewed the lease. */
  #requestedAt: number;
  #renewal: Promise<void> | undefined;
  #renewTimer: NodeJS.Timeout | undefined;
  #cancelTimer: NodeJS.Timeout | undefined;

  constructor(transport: Transport, id: string, lengthMs: number, requestedAt: number, events: LeaseEvents) {
    this.id = id;
    this.#transport = transport;
    this.#lengthMs = lengthMs;
    this.#events = events;
    this.#requestedAt = requestedAt;
    // A long poll can use up the time before the cancellation. No handler has started then, so the renewal decides.
    if (now() < this.#after(RENEW_AFTER)) this.#setTimers();
    else void this.#renew();
  }

  /** The earliest time at which the broker can let the lease expire. */
  get expiry(): number {
    return this.#after(1);
  }

  /** Resolves to whether a handler may start. A renewal that is due comes first. */
  async confirm(): Promise<boolean> {
    if (now() >= this.#after(RENEW_AFTER)) await this.#renew();
    return !this.#end.signal.aborted && now() < this.#after(CANCEL_AFTER);
  }

  /** Stops the renewals. */
  close(): void {
    clearTimeout(this.#renewTimer);
    clearTimeout(this.#cancelTimer);
    this.#end.abort();
  }

  /** Returns the unacknowledged messages without counting their delivery. */
  async release(): Promise<void> {
    this.close();
    const end = Math.max(this.expiry, now() + ATTEMPT_TIMEOUT_MIN_MS);
    try {
      await this.#transport.send({ ...this.#call("release"), accepts: having("released"), deadline: () => end });
    } catch (error) {
      this.#transport.log(`cannot release a lease, so its messages return when it expires: ${describe(error)}`);
    }
  }

  #after(fraction: number): number {
    return this.#requestedAt + this.#lengthMs * fraction;
  }

  #setTimers(): void {
    clearTimeout(this.#renewTimer);
    clearTimeout(this.#cancelTimer);
    this.#renewTimer = setTimeout(() => void this.#renew(), Math.max(this.#after(RENEW_AFTER) - now(), 0));
    const cancel = () => this.#lose("its lease could not be renewed");
    this.#cancelTimer = setTimeout(cancel, Math.max(this.#after(CANCEL_AFTER) - now(), 0));
  }

  #lose(reason: string): void {
    if (this.#end.signal.aborted) return;
    this.close();
    this.#events.lost(reason);
  }

  /** The timeout and the pauses leave time for several attempts before the cancellation. */
  #call(action: string) {
    const timeoutMs = Math.max(this.#lengthMs / 5, ATTEMPT_TIMEOUT_MIN_MS);
    return {
      path: `/api/v1/lease/${encodeURIComponent(this.id)}/${action}`,
      attemptTimeoutMs: Math.min(timeoutMs, this.#transport.settings.attemptTimeoutMs),
      pauseMaxMs: Math.min(this.#lengthMs / 10, 5000),
      onFailure: this.#events.failed,
    };
  }

  #renew(): Promise<void> {
    return (this.#renewal ??= this.#extend().finally(() => (this.#renewal = undefined)));
  }

  async #extend(): Promise<void> {
    const [{ signal }, end] = [this.#end, now() + this.#lengthMs * CANCEL_AFTER];
    const body = JSON.stringify({ seconds: this.#lengthMs / 1000 });
    const call = { ...this.#call("extend"), body, accepts: having("renewed"), deadline: () => end, signal };
    while (!signal.aborted && now() < end) {
      try {
        const reply = await this.#transport.send<{ success: boolean }>(call);
        if (!reply.body.success) return this.#lose("its lease has ended");
        this.#requestedAt = reply.sentAt;
        if (!signal.aborted) this.#setTimers();
        return;
      } catch (error) {
        // A refusal does not end the lease, and the next token may be accepted.
        if (!(error instanceof UnavailableError)) this.#events.failed(describe(error));
        await sleepUntil(Math.min(now() + call.pauseMaxMs, end), signal);
      }
    }
    this.#lose("its lease could not be renewed");
  }
}

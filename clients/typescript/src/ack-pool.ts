// Decides when the acks of a client's workers are sent, so that they share requests (rule W30).

import { setImmediate } from "node:timers";
import { AckParts } from "./ack-parts.js";
import { now } from "./time.js";
import { detached } from "./tracing.js";
import type { Transport } from "./transport.js";

/** A waiting ack keeps its slot, so it waits no longer than this for the requests of other workers. */
const HOLD_MS = 5;
/** The pool is closed for so long after a refusal of its route, and after any other failure. */
const CLOSED_AFTER_REFUSAL_MS = 60_000;
const CLOSED_AFTER_FAILURE_MS = 1000;

/** A worker's acks. It keeps them until a request starts, and keeps its own limit on requests. */
export interface Pooled {
  readonly requestsMax: number;
  /** Whether it has acks, and room for a request. */
  readonly isReady: boolean;
  /** Without a shared request, it uses the worker's own route. */
  sendNext(shared?: AckParts): Promise<void>;
}

export class AckPool {
  /** The number of running workers. */
  workers = 0;
  readonly #transport: Transport;
  /** Oldest first. */
  readonly #offered = new Set<Pooled>();
  #requests = 0;
  #startedAt = 0;
  #isDue = false;
  #timer: NodeJS.Timeout | undefined;
  #openAt = 0;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Whether workers may offer their acks. */
  isOpen(): boolean {
    return this.workers > 1 && this.#transport.settings.batchSize > 1 && now() >= this.#openAt;
  }

  offer(line: Pooled): void {
    this.#offered.add(line);
    this.#dispatchSoon();
  }

  /** The handlers that end in one turn of the event loop share a request. */
  #dispatchSoon(): void {
    if (this.#isDue || this.#offered.size === 0) return;
    this.#isDue = true;
    setImmediate(() => detached(() => this.#dispatch()));
  }

  #dispatch(): void {
    this.#isDue = false;
    clearTimeout(this.#timer);
    // While the pool was closed, a worker may have sent its acks itself.
    for (const line of this.#offered) if (!line.isReady) this.#offered.delete(line);
    const [oldest] = this.#offered;
    if (!oldest) return;
    const holdMs = this.#startedAt + HOLD_MS - now();
    if (this.#requests < oldest.requestsMax || holdMs <= 0) void this.#send();
    else this.#timer = setTimeout(() => this.#dispatchSoon(), Math.ceil(holdMs));
  }

  async #send(): Promise<void> {
    const shared = this.#offered.size > 1 && this.isOpen() ? new AckParts(this.#transport) : undefined;
    const sent: Promise<void>[] = [];
    this.#requests += 1;
    this.#startedAt = now();
    for (const line of [...this.#offered]) {
      if (shared?.room === 0) break;
      this.#offered.delete(line);
      sent.push(line.sendNext(shared));
      if (line.isReady) this.#offered.add(line);
    }
    this.#dispatchSoon();
    const error = await shared?.send();
    if (error) this.#close(error.status);
    await Promise.all(sent);
    this.#requests -= 1;
    this.#dispatchSoon();
  }

  /** A proxy may pass only the routes that it knows. */
  #close(status = 0): void {
    const isRefused = status >= 400 && status < 500 && status !== 408 && status !== 429;
    this.#openAt = Math.max(this.#openAt, now() + (isRefused ? CLOSED_AFTER_REFUSAL_MS : CLOSED_AFTER_FAILURE_MS));
  }
}

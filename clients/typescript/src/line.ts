// Acks or commits of one worker that wait for room in a request (rule W3).

import type { AckParts } from "./ack-parts.js";
import type { AckPool, Pooled } from "./ack-pool.js";
import { coalesced } from "./time.js";

export const POP_PARTITIONS_MAX = 64;
const REQUEST_LENGTH_MAX = 1 << 20;
/** Of an error that is repeated for each job of a batch. */
export const REPEATED_ERROR_LENGTH_MAX = 256;
/** An estimate for one such item of a request. */
const REPEAT_LENGTH = 256 + REPEATED_ERROR_LENGTH_MAX;

type Item = { freesSlot: boolean; body?: string; repeats?: unknown[] };

/** One request frees no more slots than it can pop for. */
export class Line<T extends Item> implements Pooled {
  readonly #waiting: T[] = [];
  readonly #dispatchSoon = coalesced(() => this.#dispatch());
  #requests = 0;

  /** `send` must add its part to a shared request before it first waits. */
  constructor(
    readonly batchSize: number,
    readonly requestsMax: number,
    readonly send: (batch: T[], shared?: AckParts) => Promise<void>,
    readonly pool?: AckPool,
  ) {}

  get isReady(): boolean {
    return this.#waiting.length > 0 && this.#requests < this.requestsMax;
  }

  add(item: T): void {
    this.#waiting.push(item);
    this.#dispatchSoon();
  }

  #dispatch(): void {
    if (this.isReady && this.pool?.isOpen()) this.pool.offer(this);
    else while (this.isReady) void this.sendNext();
  }

  async sendNext(shared?: AckParts): Promise<void> {
    const countMax = Math.min(this.#waiting.length, shared?.room ?? this.batchSize);
    let [count, slots, length] = [0, 0, 0];
    while (count < countMax && slots < POP_PARTITIONS_MAX && length < REQUEST_LENGTH_MAX) {
      const item = this.#waiting[count++]!;
      slots += Number(item.freesSlot);
      length += (item.body?.length ?? 0) + (item.repeats?.length ?? 0) * REPEAT_LENGTH;
    }
    this.#requests += 1;
    await this.send(this.#waiting.splice(0, count), shared);
    this.#requests -= 1;
    if (this.#waiting.length > 0) this.#dispatchSoon();
  }
}

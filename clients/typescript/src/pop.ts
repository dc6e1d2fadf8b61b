// A request in flight that can lease messages: a long poll, or an ack that pops.

import type { Popped } from "./acks.js";
import type { Message } from "./job.js";
import type { Lane } from "./lease.js";
import type { Slots } from "./slots.js";

/** Lets a pop take an unordered partition that other leases hold (rule W23). */
export const POP_HEADERS = { "x-queen-unordered": "true" };
/** Also lets it take several jobs of a line (rule W34). Only a worker that does that takes spares. */
export const SEPARATING = { ...POP_HEADERS, "queen-separate-jobs": "true" };
const WITH_SPARES = { ...SEPARATING, "queen-spare-leases": "true" };
const MAY_WAIT = { ...WITH_SPARES, "queen-ack-may-wait": "true" };

/** Where the payload of a pop's first message is in the response. */
export type Source = Message["source"];

export class Pop {
  /** Its queue and query. */
  readonly target: string;
  readonly headers: Record<string, string>;
  /** The lanes that end with its acks; none for a poll. */
  readonly replaced: Lane[];
  readonly #slots: Slots;
  readonly #partitions: number;
  readonly #growth: number;
  readonly #hasSpares: boolean;
  #offer: number | undefined;

  /** With `mayWait`, the broker can hold the request until another one needs a sync. */
  constructor(slots: Slots, target: string, partitions: number, replaced: Lane[], { mayWait, separatesJobs }: { mayWait: boolean; separatesJobs: boolean }) {
    this.target = target;
    this.headers = mayWait ? MAY_WAIT : slots.offers ? WITH_SPARES : separatesJobs ? SEPARATING : POP_HEADERS;
    this.replaced = replaced;
    this.#slots = slots;
    this.#partitions = partitions;
    this.#growth = Math.max(partitions - replaced.length, 0);
    this.#hasSpares = slots.hasSpares || replaced.some((lane) => lane.isFinished);
    slots.asked += this.#growth;
  }

  /** Its query and headers, as the fields of a part of a shared request. */
  get partFields(): { query: string; spareLeases: boolean; mayWait: boolean } {
    const { target, headers } = this;
    return { query: target.slice(target.indexOf("?") + 1), spareLeases: headers === WITH_SPARES || headers === MAY_WAIT, mayWait: headers === MAY_WAIT };
  }

  /** Notes the key of an attempt, and returns it. */
  attempt(key: string): string {
    if (!this.#hasSpares) return key;
    this.#slots.offers?.takeBack(this.#offer);
    this.#offer = this.#slots.offers?.add(key);
    this.#slots.watch();
    return key;
  }

  /** Returns false if its key has been released meanwhile, so that its messages must not run. */
  end(popped: Popped | null | undefined): boolean {
    this.#slots.asked -= this.#growth;
    // This matters only for spares, and a worker that takes those has one message in each lane.
    if (this.replaced.length > 0) this.#slots.hasBacklog = (popped?.messages.length ?? 0) >= this.#partitions;
    return this.#slots.offers?.takeBack(this.#offer) ?? true;
  }
}

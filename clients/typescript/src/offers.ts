// The spare leases of a worker, which the thread of reserve.ts releases if a handler blocks the event loop.
//
// An offer is a spare lane ("LEASE PARTITION", and " OFFSET" for a separate job), or the key of a pop in flight that asks for spares.
// Whichever thread changes its state first owns it, so a released job never runs.

import { now } from "./time.js";

/** How long a spare lane waits for a slot. */
export const SPARE_WINDOW_MS = 50;
/** A table has the time of the event loop's last turn. Each offer then has a state, a length and a text. */
const HEADER_BYTES = 8;
const OFFER_BYTES = 88;
const TEXT_AT = 8;
const [FREE, OFFERED, RELEASED] = [0, 1, 2];
/** The thread watches a table for twice this time after a message. */
const WAKE_EVERY_MS = 1000;

/** The thread's side. `release` gets a path and a body. */
export const WATCH_OFFERS = `
function watchOffers(table, names, release) {
  const [beat, states, bytes] = [new Float64Array(table, 0, 1), new Int32Array(table), Buffer.from(table)];
  const end = now() + ${2 * WAKE_EVERY_MS};
  const timer = setInterval(() => {
    if (now() > end) clearInterval(timer);
    if (now() - beat[0] < ${SPARE_WINDOW_MS}) return;
    const leases = new Map();
    for (let at = ${HEADER_BYTES}; at < bytes.length; at += ${OFFER_BYTES}) {
      if (Atomics.compareExchange(states, at / 4, ${OFFERED}, ${RELEASED}) !== ${OFFERED}) continue;
      const [id, partitionId, offset] = bytes.toString("latin1", at + ${TEXT_AT}, at + ${TEXT_AT} + states[at / 4 + 1]).split(" ");
      if (!partitionId) {
        release("/api/v1/pops/release", { popKey: id, ...names });
        continue;
      }
      if (!leases.has(id)) leases.set(id, { partitionIds: [] });
      if (offset) (leases.get(id).jobs ??= []).push({ partitionId, offset: Number(offset) });
      else leases.get(id).partitionIds.push(partitionId);
    }
    for (const [id, body] of leases) release("/api/v1/lease/" + encodeURIComponent(id) + "/release-partitions", body);
  }, ${SPARE_WINDOW_MS / 4});
  return timer;
}
`;

export class Offers {
  readonly #beat: Float64Array;
  readonly #states: Int32Array;
  readonly #bytes: Buffer;
  readonly #free: number[];
  readonly #size: number;
  readonly #wake: (table: SharedArrayBuffer) => void;
  #wokenAt = -Infinity;

  constructor(size: number, wake: (table: SharedArrayBuffer) => void) {
    const table = new SharedArrayBuffer(HEADER_BYTES + size * OFFER_BYTES);
    this.#beat = new Float64Array(table, 0, 1).fill(Infinity);
    this.#states = new Int32Array(table);
    this.#bytes = Buffer.from(table);
    this.#free = Array.from({ length: size }, (_, index) => HEADER_BYTES + index * OFFER_BYTES);
    this.#size = size;
    this.#wake = wake;
  }

  get isEmpty(): boolean {
    return this.#free.length === this.#size;
  }

  /** Returns its place, unless the table is full. */
  add(text: string): number | undefined {
    const at = text.length <= OFFER_BYTES - TEXT_AT ? this.#free.pop() : undefined;
    if (at === undefined) return undefined;
    this.#states[at / 4 + 1] = this.#bytes.write(text, at + TEXT_AT, "latin1");
    Atomics.store(this.#states, at / 4, OFFERED);
    return at;
  }

  /** Returns false if the other thread has released it. */
  takeBack(at: number | undefined): boolean {
    if (at === undefined) return true;
    const isKept = Atomics.exchange(this.#states, at / 4, FREE) === OFFERED;
    // The other thread may still be reading the text.
    if (isKept) this.#free.push(at);
    else setTimeout(() => this.#free.push(at), WAKE_EVERY_MS).unref();
    return isKept;
  }

  /** Notes a turn of the event loop, or that no handler runs. */
  beat(isWatched: boolean): void {
    const time = now();
    this.#beat[0] = isWatched ? time : Infinity;
    if (!isWatched || time - this.#wokenAt < WAKE_EVERY_MS) return;
    this.#wokenAt = time;
    this.#wake(this.#bytes.buffer as SharedArrayBuffer);
  }
}

// Bounds the running handlers, and decides how many partitions each pop asks for (rules W27 and W28).

import { setImmediate } from "node:timers";
import type { Lane } from "./lease.js";
import { POP_PARTITIONS_MAX } from "./line.js";
import { type Offers, SPARE_WINDOW_MS } from "./offers.js";
import { now } from "./time.js";

const SPARES_PER_SLOT = 3;
/** A spare then waits for about half of the window, so that few are released. */
const FINISHED_PER_SPARE = 2;
/** No spares are taken for this long after a redelivered job has found no slot. */
const PAUSE_MS = 1000;
const TICK_MS = 10;

/** A spare lane gets one of these calls. */
interface Owner {
  start(lanes: Lane[]): void;
  release(lanes: Lane[]): void;
}

export class Slots {
  readonly #concurrency: number;
  readonly #owner: Owner;
  /** Without it, a handler that blocks the event loop would keep the spares, so there are none. */
  offers: Offers | undefined;
  /** The lanes that have a slot. */
  #busy = 0;
  /** The lanes that no pop has replaced yet, and by how much the pops in flight can raise that. */
  #occupied = 0;
  asked = 0;
  /** The spare lanes, oldest first. */
  #waiting: Lane[] = [];
  /** Lanes that have got the slots of finished ones. They start once the acks are written, because a handler can block the event loop. */
  readonly #starting: Lane[] = [];
  #unsent = 0;
  /** When the latest short lanes were completed, oldest first. */
  #finished: number[] = [];
  /** What the latest response with messages has said about spares. */
  #areAllowed = false;
  #pausedUntil = -Infinity;
  /** Whether the latest ack got all that it asked for. */
  hasBacklog = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(concurrency: number, owner: Owner) {
    this.#concurrency = concurrency;
    this.#owner = owner;
  }

  /** Whether the pops that are sent now can lease jobs for which no slot is free. */
  get hasSpares(): boolean {
    return this.#finished.length > 0;
  }

  /** How many more partitions the worker may ask for. It is negative if it has too many. */
  #room(): number {
    if (this.hasSpares) for (const oldest = now() - SPARE_WINDOW_MS; (this.#finished[0] ?? Infinity) < oldest; ) this.#finished.shift();
    return this.#concurrency + Math.ceil(this.#finished.length / FINISHED_PER_SPARE) - this.#occupied - this.asked;
  }

  /** Spares are left to the acks, which get them without a sync of their own. Without a backlog the poll takes half, so that it is open while the acks wait. */
  forPoll(): number {
    const free = this.#concurrency - this.#occupied - this.asked;
    return this.hasBacklog ? free : Math.max(free, Math.ceil(this.#room() / 2));
  }

  /** The partitions for a request that ends so many lanes. */
  forAck(ended: number): number {
    const wanted = ended + (this.hasBacklog ? this.#room() : Math.min(this.#room(), 1));
    // A poll that has asked for spares must not make a free slot wait.
    const least = this.#waiting.length === 0 ? Math.min(ended, this.#concurrency) : 0;
    return Math.min(Math.max(wanted, least), POP_PARTITIONS_MAX);
  }

  allowSpares(areAllowed: boolean): void {
    this.#areAllowed = areAllowed;
    if (!areAllowed) this.dropSpares();
  }

  /** Returns false if the lane must wait for a call to the owner. A suspect needs no slot, because it runs alone. */
  add(lane: Lane, isSuspect: boolean): boolean {
    const { deliveryAttempt, partitionId, offset } = lane.messages[0]!;
    this.#occupied += 1;
    [lane.isCounted, lane.isCareful, lane.since] = [true, deliveryAttempt > 1, now()];
    if (this.#busy < this.#concurrency || isSuspect) {
      this.#busy += 1;
      lane.hasSlot = true;
      if (this.#unsent === 0 || isSuspect) return true;
      this.#starting.push(lane);
      return false;
    }
    // A second crash must not count against a job that has not run.
    if (deliveryAttempt > 1) this.#pausedUntil = lane.since + PAUSE_MS;
    lane.offer = this.offers?.add(`${lane.lease.id} ${partitionId}${lane.isSeparate ? ` ${offset}` : ""}`);
    this.#waiting.push(lane);
    return false;
  }

  /** Called after the lanes of a response have been added. */
  added(): void {
    if (this.#waiting.length > 0 && !this.#takesSpares(now())) this.dropSpares();
    this.watch();
  }

  #takesSpares(time: number): boolean {
    return this.#areAllowed && time >= this.#pausedUntil;
  }

  /** Frees the slot of a lane whose last ack is being sent. */
  finish(lane: Lane): void {
    const time = now();
    if (lane.isCareful || lane.isFinished || !this.#takesSpares(time)) return;
    const isShort = time - lane.since - lane.waitedMs < SPARE_WINDOW_MS;
    if (isShort && this.#finished.push(time) > FINISHED_PER_SPARE * SPARES_PER_SLOT * this.#concurrency) this.#finished.shift();
    lane.isFinished = true;
    this.#free(lane);
  }

  /** Keeps the lane's slot until its ack is durable, and releases the worker's spares. */
  beCareful(lane: Lane): void {
    lane.isCareful = true;
    this.dropSpares();
  }

  /** Forgets a lane that runs no more jobs. */
  retire(lane: Lane): void {
    this.#free(lane);
    if (lane.isCounted) this.#occupied -= 1;
    lane.isCounted = false;
  }

  dropSpares(): void {
    this.#finished = [];
    this.#drop(this.#waiting.length);
  }

  #drop(count: number): void {
    if (count === 0) return;
    const lanes = this.#waiting.splice(0, count);
    for (const lane of lanes) this.offers?.takeBack(lane.offer);
    this.#owner.release(lanes);
  }

  #dropOverdue(time: number): void {
    const first = this.#waiting.findIndex((lane) => time - lane.since < SPARE_WINDOW_MS);
    this.#drop(first < 0 ? this.#waiting.length : first);
  }

  #free(lane: Lane): void {
    if (!lane.hasSlot) return;
    lane.hasSlot = false;
    const time = now();
    this.#dropOverdue(time);
    for (let next; this.#busy <= this.#concurrency && (next = this.#waiting.shift()); ) {
      if (this.offers?.takeBack(next.offer) === false) {
        this.#owner.release([next]);
        continue;
      }
      [next.hasSlot, next.waitedMs] = [true, time - next.since];
      this.#starting.push(next);
      return this.#addUnsent(0);
    }
    this.#busy -= 1;
  }

  /** No lane starts until the result is called. Further calls of it do nothing. */
  holdStarts(): () => void {
    let isHeld = true;
    this.#addUnsent(1);
    return () => {
      if (isHeld) this.#addUnsent(-1);
      isHeld = false;
    };
  }

  /** Counts the requests with acks of finished lanes that have not been written. */
  #addUnsent(count: number): void {
    this.#unsent += count;
    if (this.#unsent === 0 && this.#starting.length > 0) setImmediate(this.#start);
  }

  readonly #start = (): void => {
    if (this.#unsent === 0 && this.#starting.length > 0) this.#owner.start(this.#starting.splice(0));
  };

  /** While a handler runs beside spares, releases the overdue ones, and shows the other thread that the event loop turns. */
  watch(): void {
    if (this.#timer || !this.#needsWatch()) return;
    this.offers?.beat(true);
    this.#timer = setInterval(() => {
      this.#dropOverdue(now());
      const isNeeded = this.#needsWatch();
      this.offers?.beat(isNeeded);
      if (isNeeded) return;
      clearInterval(this.#timer);
      this.#timer = undefined;
    }, TICK_MS).unref();
  }

  #needsWatch(): boolean {
    return this.#busy > 0 && (this.#waiting.length > 0 || this.offers?.isEmpty === false);
  }
}

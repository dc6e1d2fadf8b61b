// Tracks whether the client can reach a node (rule R11).

import { now } from "./time.js";

const SILENCE_MS = 3000;
/** Time alone is not enough: a blocked event loop spoils one probe, however long it has lasted. */
const MISSES = 3;
const AVOIDANCE_MS = 30_000;
/**
 * A blocked write resumes when a third of the socket's buffer is free, so the last bytes of an
 * upload need about three such pauses to leave it.
 */
const PAUSES_TO_DRAIN = 4;

/** The signs of life of one node. */
export class Contact {
  #heardAt = -Infinity;
  /** The consecutive probes without a sign of life, and the start of the first. */
  #misses = 0;
  #silentSince = 0;
  /** The client has left the node for its silence, and has heard nothing since. */
  #isLeft = false;
  #avoidUntil = -Infinity;

  /** Records any response, or the progress of a transfer. */
  hear(): void {
    this.#heardAt = now();
    this.#misses = 0;
    this.#isLeft = false;
  }

  /** Ends a probe. Returns whether the node has been silent since the probe began. */
  countMiss(began: number): boolean {
    if (this.#heardAt >= began) return false;
    if (this.#misses++ === 0) this.#silentSince = began;
    return true;
  }

  get isUnreachable(): boolean {
    return this.#isLeft || (this.#misses >= MISSES && now() - this.#silentSince >= SILENCE_MS);
  }

  /** Whether the probes must go on, even if no call is waiting for the node. */
  get isInDoubt(): boolean {
    return this.#misses > 0 && !this.isUnreachable;
  }

  /** Ends the probes of a leader that another one has replaced. */
  endDoubt(): void {
    this.#misses = 0;
  }

  leave(): void {
    this.#isLeft = true;
    this.#avoidUntil = now() + AVOIDANCE_MS;
  }

  get isRecentlyLeft(): boolean {
    return now() < this.#avoidUntil;
  }

  /** Whether calls go to this node only if all others have failed. */
  get isAvoided(): boolean {
    return this.#isLeft || this.isRecentlyLeft;
  }
}

/** Tells a slow transfer from a stalled one, by samples of its position. */
export class Transfer {
  #position: number | undefined;
  #changedAt = 0;
  #movesUntil = 0;

  isMoving(position: number | undefined): boolean {
    const time = now();
    if (position !== undefined && position !== this.#position) {
      // The first bytes have only filled the socket's buffer.
      if (this.#position !== undefined) this.#movesUntil = Math.max(this.#movesUntil, time + PAUSES_TO_DRAIN * (time - this.#changedAt));
      this.#position = position;
      this.#changedAt = time;
    }
    return time < this.#movesUntil;
  }
}

// Keeps the calls for each KV key and each timer in order, and chooses those that may share a request (rule T1).
//
// A call follows the previous call for each of its keys. It is sent after those have ended, or behind them in their request.
// The broker keeps that order only among transactions without pushes, so one with pushes shares no key with another in a request.

const REQUEST_BYTES_MAX = 1 << 20;
const ENVELOPE_BYTES = '{"transactions":[]}'.length;

let count = 0;

/** A call's place among the others. */
export class Place {
  readonly number = ++count;
  readonly names: string[] = [];
  readonly followers: this[] = [];
  /** The calls that it follows, plus one until it is encoded. */
  waitsFor = 1;
  state: "waiting" | "taken" | "ended" = "waiting";
  bytes = 0;
  hasPushes = false;
}

export function keyName(namespace: string, key: string): string {
  return `k${namespace.length}:${namespace}${key}`;
}

export function timerName(queue: string, key: string): string {
  return `t${queue.length}:${queue}${key}`;
}

export class KeyOrder<T extends Place> {
  /** The latest call for each key or timer. */
  readonly #latest = new Map<string, T>();
  readonly #ready = new Set<T>();

  /** A call can add names until it is encoded. It never follows a later call, which may be waiting for it. */
  join(call: T, names: string[]): void {
    for (const name of names) {
      const latest = this.#latest.get(name);
      if (latest && latest.number >= call.number) continue;
      if (latest) call.waitsFor++;
      latest?.followers.push(call);
      this.#latest.set(name, call);
      call.names.push(name);
    }
  }

  /** The call is encoded, or never will be. */
  admit(call: T): void {
    if (--call.waitsFor === 0) this.#advance(call);
  }

  /** Its followers still wait for the calls that it follows. */
  end(call: T): void {
    call.state = "ended";
    this.#ready.delete(call);
    if (call.waitsFor === 0) this.#advance(call);
  }

  get readyCount(): number {
    return this.#ready.size;
  }

  /** The calls of the next request, in order. */
  take(countMax: number): T[] {
    const batch: T[] = [];
    /** For each follower, how many of the calls that it follows are in the batch. */
    const met = new Map<T, number>();
    let bytes = ENVELOPE_BYTES;
    filling: for (const first of this.#ready) {
      for (let call: T | undefined = first, next: T[] = []; call; call = next.pop()) {
        if (call.state === "waiting") {
          bytes += call.bytes + 1;
          if (batch.length === countMax || (batch.length > 0 && bytes > REQUEST_BYTES_MAX)) break filling;
          this.#ready.delete(call);
          call.state = "taken";
          batch.push(call);
          if (call.hasPushes) continue;
        }
        for (const follower of call.followers) {
          met.set(follower, (met.get(follower) ?? 0) + 1);
          if (met.get(follower) === follower.waitsFor && !follower.hasPushes) next.push(follower);
        }
      }
    }
    return batch.sort((a, b) => a.number - b.number);
  }

  /** For a call that waits for nothing more. */
  #advance(first: T): void {
    for (let call: T | undefined = first, next: T[] = []; call; call = next.pop()) {
      if (call.state === "waiting") this.#ready.add(call);
      if (call.state !== "ended") continue;
      for (const name of call.names) if (this.#latest.get(name) === call) this.#latest.delete(name);
      for (const follower of call.followers) if (--follower.waitsFor === 0) next.push(follower);
    }
  }
}

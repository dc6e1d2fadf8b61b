// Calls that wait to be repeated. They leave their request slot, so that they hold up only the calls
// that must follow them, and they share one request at a time, so that an outage causes few (rule R14).

import { now, sleepUntil } from "./time.js";
import { detached } from "./tracing.js";
import { pauseMs } from "./transport.js";

const REQUEST_BYTES_MAX = 1 << 20;

/** Calls that are repeated together and in order. They need no order with those of another group. */
export interface Group<T> {
  calls: T[];
  /** The broker can refuse a whole request because of one topic, such as a queue of its pushes. */
  topic?: string;
}

export interface Repeater<T> {
  countMax: number;
  bytes(call: T): number;
  /** Ends the calls whose time is over, and returns the others. */
  prune(calls: T[]): T[];
  deadline(call: T): number;
  /** Tries each URL at most once. It never rejects. */
  send(calls: T[]): Promise<void>;
}

type Waiting<T> = Group<T> & { pauses: number; dueAt: number };

/** Keeps a request slot for the shortest pause after a failure. Without that, an outage would get a request for each new call. */
export function pauseSlot(): Promise<void> {
  return sleepUntil(now() + pauseMs(0));
}

export class Repeats<T> {
  readonly #repeater: Repeater<T>;
  readonly #signal: AbortSignal | undefined;
  #waiting: Waiting<T>[] = [];
  #isRunning = false;
  #change = new AbortController();

  /** Once `signal` is aborted, `prune` must end every call. */
  constructor(repeater: Repeater<T>, signal?: AbortSignal) {
    this.#repeater = repeater;
    this.#signal = signal;
  }

  add(group: Group<T>): void {
    this.#waiting.push({ ...group, pauses: 1, dueAt: now() + pauseMs(0) });
    if (this.#isRunning) this.#wake();
    else void detached(() => this.#run());
  }

  readonly #wake = (): void => this.#change.abort();

  async #run(): Promise<void> {
    this.#isRunning = true;
    this.#signal?.addEventListener("abort", this.#wake);
    // After a success the outage may be over, so the next request takes all topics.
    for (let hasSucceeded = false; (this.#waiting = this.#pruned(this.#waiting)).length > 0; ) {
      const first = this.#waiting.reduce((a, b) => (b.dueAt < a.dueAt ? b : a));
      if (now() < first.dueAt) {
        const wakeAt = this.#waiting.reduce((time, { calls }) => Math.min(time, this.#repeater.deadline(calls[0]!)), first.dueAt);
        await sleepUntil(Math.max(wakeAt, now() + 1), (this.#change = new AbortController()).signal);
        continue;
      }
      const taken = this.#take(first, hasSucceeded);
      await this.#repeater.send(taken.flatMap(({ calls }) => calls));
      const left = this.#pruned(taken);
      const isMixed = taken.some(({ topic }) => topic !== first.topic);
      // Another topic may have been the cause, so the groups of a mixed request keep their turn.
      if (!isMixed) for (const group of left) group.dueAt = now() + pauseMs(group.pauses++);
      this.#waiting.push(...left);
      hasSucceeded = left.length === 0;
      if (!hasSucceeded) await pauseSlot();
    }
    this.#signal?.removeEventListener("abort", this.#wake);
    this.#isRunning = false;
  }

  #pruned(groups: Waiting<T>[]): Waiting<T>[] {
    return groups.filter((group) => (group.calls = this.#repeater.prune(group.calls)).length > 0);
  }

  /** The groups of the next request. Those that are not due yet go with `first` if they fit. */
  #take(first: Waiting<T>, takesAllTopics: boolean): Waiting<T>[] {
    const taken = new Set<Waiting<T>>();
    let [count, bytes] = [0, 0];
    for (const group of new Set([first, ...this.#waiting])) {
      if (!takesAllTopics && group.topic !== first.topic) continue;
      count += group.calls.length;
      bytes += group.calls.reduce((sum, call) => sum + this.#repeater.bytes(call) + 1, 0);
      if (group !== first && (count > this.#repeater.countMax || bytes > REQUEST_BYTES_MAX)) break;
      taken.add(group);
    }
    this.#waiting = this.#waiting.filter((group) => !taken.has(group));
    return [...taken];
  }
}

/** One group for each topic. */
export function byTopic<T>(calls: T[], topicOf: (call: T) => string): Group<T>[] {
  const groups = new Map<string, Group<T>>();
  for (const call of calls) {
    const topic = topicOf(call);
    if (!groups.has(topic)) groups.set(topic, { calls: [], topic });
    groups.get(topic)!.calls.push(call);
  }
  return [...groups.values()];
}

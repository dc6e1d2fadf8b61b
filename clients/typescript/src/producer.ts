// The buffer of pushes, or of enqueues. Concurrent calls share requests, and each order key, such as a partition, is in at most one request at a time.

import { copy, ForbiddenError, FullError, InvalidError, type QueenError, rejection, UnavailableError } from "./errors.js";
import type { Item } from "./outgoing.js";
import { byTopic, pauseSlot, Repeats } from "./repeats.js";
import { coalesced, now, onAbort } from "./time.js";
import { detached } from "./tracing.js";
import { listOf, Paused, type Progress, type Transport, unavailable, type Yielding } from "./transport.js";
import type { VersionCheck } from "./version.js";

export const REQUEST_BYTES_MAX = 1 << 20;
/** Without it, the status is 429 if a cap refuses any item. */
const ITEM_ERRORS = { "queen-item-errors": "true" };

/** Those that have pushes without a result. */
const busy = new Set<Producer<Item, ItemResult, unknown>>();
let isExitWatched = false;

/** How many batches may be in flight. */
export function requestsMax(batchSize: number): number {
  return batchSize === 1 ? Infinity : 2;
}

/** What differs between pushes and enqueues. @internal */
export interface ProducerRoute<I extends Item, R extends ItemResult, Outcome> {
  path: string;
  /** The field of a request that has its items. */
  list: string;
  /** Those that a result can have. All but `error` mean success. */
  statuses: string[];
  /** Rejects if the cluster lacks the route. */
  checkCluster?(transport: Transport, deadline: number): Promise<void> | undefined;
  versionCheck(items: I[]): VersionCheck;
  /** The list in a response, which has yet to be checked. */
  resultsOf(body: unknown): unknown;
  /** The broker refuses the items of one partition together. */
  partitionOf(item: I, result: R): string;
  outcomeOf(item: I, result: R): Outcome;
}

interface Entry {
  item: Item;
  /** The item's order key. */
  key: string;
  bytes: number;
  deadline: number;
  mayBeStored: boolean;
  /** Of the request that has it. */
  progress: Progress | undefined;
  isSettled: boolean;
  resolve(outcome: unknown): void;
  reject(error: unknown): void;
}

/** @internal */
export interface ItemResult {
  status: string;
  error?: string;
  code?: string;
  /** After a cap has refused it: how many of the partition's items would have fitted. */
  room?: number;
}

/** The entries of a partition that were refused together. */
interface Refused {
  entries: Entry[];
  error: QueenError;
  room: number;
}

/** @internal */
export class Producer<I extends Item, R extends ItemResult, Outcome> {
  readonly #transport: Transport;
  readonly #route: ProducerRoute<I, R, Outcome>;
  /** Entries that are in no request, in call order. Those beyond the buffer's capacity wait for room. */
  readonly #queue = new Set<Entry>();
  /** The batch that holds each order key. */
  readonly #holders = new Map<string, Entry[]>();
  readonly #dispatchSoon = coalesced(() => detached(() => this.#dispatch()));
  /** Each returns true if its condition holds and it has resolved its promise. */
  #watchers: (() => boolean)[] = [];
  readonly #repeats: Repeats<Entry>;
  #requests = 0;
  /** The entries that are in a request, or wait to be repeated. */
  readonly #sending = { count: 0, bytes: 0 };
  #queuedBytes = 0;

  constructor(transport: Transport, route: ProducerRoute<I, R, Outcome>) {
    this.#transport = transport;
    this.#route = route;
    this.#repeats = new Repeats({
      countMax: transport.settings.batchSize,
      bytes: (entry) => entry.bytes,
      deadline: (entry) => entry.deadline,
      prune: (entries) => this.#prune(entries),
      // The order of the deadlines is that of the calls.
      send: (entries) => this.#storeOrPause(this.#hold(entries.sort((a, b) => a.deadline - b.deadline)), "always"),
    });
  }

  push(item: I, signal: AbortSignal | undefined): Promise<Outcome> {
    signal?.throwIfAborted();
    let entry: Entry;
    const pushed = new Promise<Outcome>((resolve, reject) => {
      const bytes = Buffer.byteLength(item.json) + 1;
      const deadline = now() + this.#transport.settings.timeoutMs;
      entry = { item, key: item.orderKey, bytes, deadline, mayBeStored: false, progress: undefined, isSettled: false, resolve, reject };
      this.#queue.add(entry);
      this.#queuedBytes += bytes;
      this.#dispatchSoon();
    });
    if (this.#queue.size === 1) this.#watchExit();
    if (!signal) return pushed;
    return pushed.finally(onAbort(signal, () => this.#withdraw(entry, signal.reason)));
  }

  /** A message that may have been stored is still repeated, so that later ones cannot overtake it. */
  #withdraw(entry: Entry, cause: unknown): void {
    if ((cause as Error | null)?.name === "TimeoutError") entry.progress?.probe?.();
    if (entry.mayBeStored || entry.progress?.isUncertain) {
      const details = { cause, mayHaveTakenEffect: true, transactionId: entry.item.transactionId };
      return entry.reject(new UnavailableError("the push was aborted after it had been sent", details));
    }
    entry.isSettled = true;
    this.#dequeue(entry);
    entry.reject(cause);
    this.#dispatchSoon();
  }

  /** Pending pushes keep the process alive, but not through `process.exit`. */
  #watchExit(): void {
    busy.add(this);
    if (isExitWatched) return;
    isExitWatched = true;
    process.on("exit", () => {
      for (const producer of busy) {
        const batches = [...new Set(producer.#holders.values())];
        const count = producer.#queue.size + batches.flat().filter((entry) => !entry.isSettled).length;
        if (count > 0) producer.#transport.log(`the process exits while ${count} pushes have no result: await client.close() first`);
      }
    });
  }

  ready(): Promise<void> {
    const { bufferSize, bufferBytes } = this.#transport.settings;
    const sending = this.#sending;
    return this.#when(() => sending.count + this.#queue.size < bufferSize && sending.bytes + this.#queuedBytes < bufferBytes);
  }

  drained(): Promise<void> {
    return this.#when(() => this.#sending.count === 0 && this.#queue.size === 0);
  }

  #when(condition: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      const check = () => condition() && (resolve(), true);
      if (!check()) this.#watchers.push(check);
    });
  }

  #dispatch(): void {
    const { batchSize, bufferSize, bufferBytes } = this.#transport.settings;
    let { count, bytes } = this.#sending;
    let [batch, batchBytes]: [Entry[], number] = [[], 0];
    for (const entry of this.#queue) {
      [count, bytes] = [count + 1, bytes + entry.bytes];
      // A message that is larger than the buffer is sent alone.
      if (count > 1 && (count > bufferSize || bytes > bufferBytes)) break;
      if (batch.length === batchSize || (batch.length > 0 && batchBytes + entry.bytes > REQUEST_BYTES_MAX)) {
        void this.#run(batch, batchBytes);
        [batch, batchBytes] = [[], 0];
      }
      if (this.#requests >= requestsMax(batchSize)) break;
      if ((this.#holders.get(entry.key) ?? batch) !== batch) continue;
      this.#holders.set(entry.key, batch);
      this.#dequeue(entry);
      batch.push(entry);
      batchBytes += entry.bytes;
    }
    if (batch.length > 0) void this.#run(batch, batchBytes);
    if (this.#sending.count === 0 && this.#queue.size === 0) busy.delete(this);
    if (this.#watchers.length > 0) this.#watchers = this.#watchers.filter((check) => !check());
  }

  #dequeue(entry: Entry): void {
    if (this.#queue.delete(entry)) this.#queuedBytes -= entry.bytes;
  }

  async #run(batch: Entry[], bytes: number): Promise<void> {
    this.#requests += 1;
    this.#sending.count += batch.length;
    this.#sending.bytes += bytes;
    // Without a limit on requests, a push that pauses holds up no other.
    await this.#storeOrPause(batch, this.#transport.settings.batchSize === 1 ? undefined : "afterError");
    const left = this.#release(batch);
    // One queue can make the broker refuse the whole request.
    for (const group of byTopic(left, (entry) => entry.item.queue)) this.#repeats.add({ ...group, calls: this.#hold(group.calls) });
    if (left.length > 0) await pauseSlot();
    this.#requests -= 1;
    this.#dispatchSoon();
  }

  #hold(entries: Entry[]): Entry[] {
    for (const entry of entries) this.#holders.set(entry.key, entries);
    return entries;
  }

  /** Frees the room of the settled entries, and the partitions that have no others. Returns the others. */
  #release(entries: Entry[]): Entry[] {
    for (const entry of entries) {
      if (!entry.isSettled) continue;
      this.#holders.delete(entry.key);
      this.#sending.count -= 1;
      this.#sending.bytes -= entry.bytes;
    }
    const left = this.#hold(entries.filter((entry) => !entry.isSettled));
    if (left.length < entries.length) this.#dispatchSoon();
    return left;
  }

  /** Fails the waiting entries whose deadline has passed, and returns those that still wait. */
  #prune(entries: Entry[]): Entry[] {
    const time = now();
    const expired = this.#hold(entries).filter((entry) => !entry.isSettled && entry.deadline <= time);
    if (expired.length > 0) this.#fail(expired, unavailable(expired[0]!.progress?.failure, false));
    return this.#release(entries);
  }

  /** Leaves the entries unsettled that have to be repeated after a pause. */
  async #storeOrPause(entries: Entry[], yields: Yielding): Promise<void> {
    try {
      await this.#store(entries, yields);
    } catch (error) {
      if (!(error instanceof Paused)) throw error;
    }
  }

  /** Settles every entry, with as many requests as that takes. `Paused` ends all of them, so that no later half overtakes an earlier one. */
  async #store(candidates: Entry[], yields: Yielding): Promise<void> {
    const entries = candidates.filter((entry) => !entry.isSettled);
    if (entries.length === 0) return;
    // Calls whose deadlines are close give up together, so that an outage does not cause one request for each.
    const deadline = Math.min(entries.at(-1)!.deadline, entries[0]!.deadline + this.#transport.settings.timeoutMs / 20);
    const progress = { isWanted: () => !entries.some((entry) => entry.isSettled), isUncertain: false, failure: entries[0]!.progress?.failure };
    for (const entry of entries) entry.progress = progress;
    const route = this.#route;
    const items = entries.map((entry) => entry.item as I);
    let results: R[];
    try {
      const check = route.checkCluster?.(this.#transport, deadline);
      if (check) await check;
      const body = `{"${route.list}":[${items.map((item) => item.json).join(",")}]}`;
      const isComplete = (list: unknown) => listOf(items.length, "status")(list) && (list as R[]).every(({ status }) => route.statuses.includes(status));
      const accepts = (body: unknown) => isComplete(route.resultsOf(body));
      const call = { path: route.path, headers: ITEM_ERRORS, body, accepts, progress, versionCheck: route.versionCheck(items), yields, deadline: () => deadline };
      const reply = await this.#transport.send(call);
      progress.isUncertain = reply.isRepeated;
      for (const entry of entries) entry.mayBeStored ||= reply.isRepeated;
      results = route.resultsOf(reply.body) as R[];
    } catch (thrown) {
      const error = thrown instanceof Paused ? thrown.error : (thrown as QueenError);
      for (const entry of entries) entry.mayBeStored ||= error.mayHaveTakenEffect;
      if (thrown instanceof Paused) throw thrown;
      // A route that the cluster lacks is refused for every item.
      const isAboutAll = error.code === "cluster_version" && route.checkCluster !== undefined;
      if (!isAboutAll && (error instanceof InvalidError || error instanceof ForbiddenError)) return this.#isolate(entries, error, yields);
      if (!(error instanceof UnavailableError)) this.#fail(entries, error);
      else if (now() >= deadline) this.#fail(entries.filter((entry) => entry.deadline <= deadline), error);
      return this.#store(entries, yields);
    }
    const refused = new Map<string, Refused>();
    entries.forEach((entry, index) => {
      const item = items[index]!;
      const result = results[index]!;
      const { status, error = status, code, room = 0 } = result;
      if (status !== "error") {
        entry.isSettled = true;
        return entry.resolve(route.outcomeOf(item, result));
      }
      const partition = `${item.queue.length}:${item.queue}${route.partitionOf(item, result)}`;
      if (!refused.has(partition)) refused.set(partition, { entries: [], error: rejection(error, code), room });
      refused.get(partition)!.entries.push(entry);
    });
    const full = [...refused.values()].filter(({ error }) => error instanceof FullError);
    if (full.length > 0) await this.#store(this.#keepFitting(full), yields);
    for (const { entries, error } of refused.values()) if (!(error instanceof FullError)) await this.#isolate(entries, error, yields);
  }

  /** Returns the entries that the caps have room for. Fails the others, and all those behind them. */
  #keepFitting(partitions: Refused[]): Entry[] {
    const [fitting, behind] = [new Set<Entry>(), new Map<string, QueenError>()];
    for (const { entries, error, room } of partitions) {
      // Each attempt has fewer entries than the one before.
      const count = Math.min(room, entries.length - 1);
      entries.forEach((entry, index) => (index < count ? fitting.add(entry) : this.#reject(entry, error)));
      const forLater = errorBehind(error);
      for (const entry of entries.slice(count)) behind.set(entry.key, forLater);
    }
    for (const entry of [...this.#holders.get(partitions[0]!.entries[0]!.key)!, ...this.#queue]) {
      const error = behind.get(entry.key);
      if (error && !fitting.has(entry)) this.#reject(entry, error);
    }
    return [...fitting];
  }

  /** Sends the halves of a refused list in order, until the messages that caused the refusal are alone. */
  async #isolate(entries: Entry[], error: QueenError, yields: Yielding): Promise<void> {
    if (entries.length === 1) return this.#fail(entries, error);
    await this.#store(entries.slice(0, entries.length >> 1), yields);
    await this.#store(entries.slice(entries.length >> 1), yields);
  }

  /** The broker may still store a failed message, or the caller repeat it. Those behind it must not get there first. */
  #fail(entries: Entry[], error: QueenError): void {
    const isOwnFault = error instanceof InvalidError || error instanceof ForbiddenError;
    const keys = new Set(entries.filter((entry) => !entry.isSettled && (entry.mayBeStored || !isOwnFault)).map((entry) => entry.key));
    for (const entry of entries) this.#reject(entry, error);
    if (keys.size === 0) return;
    const behind = errorBehind(error);
    for (const entry of [...this.#holders.get(entries[0]!.key)!, ...this.#queue]) {
      if (keys.has(entry.key)) this.#reject(entry, behind);
    }
  }

  #reject(entry: Entry, error: QueenError): void {
    if (entry.isSettled) return;
    entry.isSettled = true;
    this.#dequeue(entry);
    entry.reject(copy(error, entry.mayBeStored, entry.item.transactionId));
  }
}

/** The error of the pushes behind one that has failed. */
function errorBehind(cause: QueenError): QueenError {
  const message = "an earlier push to this partition has failed";
  return cause instanceof FullError ? new FullError(message, { cause, code: cause.code }) : new UnavailableError(message, { cause });
}

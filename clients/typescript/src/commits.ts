// Sends the transactions that are committed outside a job's ack. Concurrent ones share a request (rule T1).

import { copy, type QueenError, refusal, UnauthorizedError, UnavailableError } from "./errors.js";
import { KeyOrder, Place } from "./key-order.js";
import { requestsMax } from "./producer.js";
import { pauseSlot, Repeats } from "./repeats.js";
import { coalesced, now, TIMER_MAX_MS } from "./time.js";
import { currentContext, detached } from "./tracing.js";
import { batchCall, bodyOf, type Decision, loneCall, resultsOf, type TransactionResult, TRANSACTIONS_MAX } from "./transaction.js";
import { type Failure, failureOf, Paused, type Progress, type Transport, unavailable, type Yielding } from "./transport.js";
import { VersionCheck } from "./version.js";

/** `names` are those of its keys and timers. @internal */
export type Encoded = { body: string; names: string[]; hasPushes: boolean };

class Entry extends Place {
  readonly context = currentContext();
  body = "";
  deadline = Infinity;
  timer: NodeJS.Timeout | undefined;
  /** Until the call has its result or has expired. */
  caller: { resolve(result: TransactionResult): void; reject(error: QueenError): void } | undefined;
  /** Of the request that has it. */
  progress: (Progress & { deadline: number }) | undefined;
  /** What its earlier requests have shown. */
  failure: Failure | undefined;
  isUncertain = false;

  get mayHaveTakenEffect(): boolean {
    return this.isUncertain || this.progress?.isUncertain === true;
  }
}

/** @internal */
export class Commits {
  readonly #transport: Transport;
  readonly #order = new KeyOrder<Entry>();
  readonly #dispatchSoon = coalesced(() => this.#dispatch());
  readonly #repeats: Repeats<Entry>;
  #requests = 0;

  constructor(transport: Transport) {
    this.#transport = transport;
    this.#repeats = new Repeats({
      countMax: Math.min(transport.settings.batchSize, TRANSACTIONS_MAX),
      bytes: (entry) => entry.bytes,
      deadline: (entry) => (entry.caller ? entry.deadline : Infinity),
      prune: (entries) => this.#prune(entries),
      send: async (entries) => void (await this.#store(entries, "always")),
    });
  }

  /** Commits one operation on the named key or timer, and returns its result. */
  async write<T>(list: "kv" | "timers", name: string, operation: string): Promise<T> {
    const encoded = { body: bodyOf(list, [operation]), names: [name], hasPushes: false };
    return (await this.commit<T>(encoded.names, encoded)).at(-1)!;
  }

  /** Returns the results of the operations. The call takes its place for `names` at once, also if it is encoded later. */
  async commit<T>(names: string[], encoded: Encoded | Promise<Encoded>): Promise<T[]> {
    const entry = new Entry();
    this.#order.join(entry, names);
    try {
      if ("then" in encoded) this.#order.join(entry, (encoded = await encoded).names);
    } catch (error) {
      this.#order.end(entry);
      throw error;
    } finally {
      this.#order.admit(entry);
      this.#dispatchSoon();
    }
    const { timeoutMs } = this.#transport.settings;
    entry.body = encoded.body;
    entry.bytes = Buffer.byteLength(encoded.body);
    entry.hasPushes = encoded.hasPushes;
    entry.deadline = now() + timeoutMs;
    // A request ends at the latest deadline of its calls, and then knows more about that call's
    // outcome. A call that is sent in this turn, before any other, needs no timer of its own.
    if (this.#requests > 0 || entry.waitsFor > 0 || this.#order.readyCount > 1) this.#watchDeadline(entry);
    return resultsOf(await new Promise<TransactionResult>((resolve, reject) => (entry.caller = { resolve, reject }))) as T[];
  }

  #dispatch(): void {
    const { batchSize } = this.#transport.settings;
    while (this.#order.readyCount > 0 && this.#requests < requestsMax(batchSize)) {
      const batch = this.#order.take(Math.min(batchSize, TRANSACTIONS_MAX));
      this.#requests += 1;
      void this.#run(batch);
    }
  }

  async #run(batch: Entry[]): Promise<void> {
    // Without a limit on requests, a call that pauses holds up no other.
    const isPaused = await this.#store(batch, this.#transport.settings.batchSize === 1 ? undefined : "afterError");
    const calls = this.#prune(batch);
    for (const entry of calls) this.#watchDeadline(entry);
    if (calls.length > 0) this.#repeats.add({ calls });
    if (isPaused) await pauseSlot();
    this.#requests -= 1;
    if (this.#order.readyCount > 0) this.#dispatchSoon();
  }

  #watchDeadline(entry: Entry): void {
    const leftMs = Math.min(Math.ceil(entry.deadline - now()), TIMER_MAX_MS);
    entry.timer ??= setTimeout(() => entry.progress?.deadline !== entry.deadline && this.#expire(entry), leftMs);
  }

  /** Returns the entries that have yet to be decided. */
  #prune(entries: Entry[]): Entry[] {
    const time = now();
    for (const entry of entries) if (time >= entry.deadline) this.#expire(entry);
    // An expired call that may have taken effect is repeated with the others, so that none of them overtakes it.
    const isAwaited = entries.some((entry) => entry.caller);
    for (const entry of entries) if (entry.state === "taken" && !entry.caller && !(isAwaited && entry.isUncertain)) this.#end(entry);
    return entries.filter((entry) => entry.state === "taken");
  }

  /** Ends each entry, unless it has to be repeated after a pause. Resolves to whether that holds for a whole request. */
  async #store(entries: Entry[], yields: Yielding): Promise<boolean> {
    while ((entries = this.#prune(entries)).length > 0) {
      const deadline = Math.max(...entries.map((entry) => entry.deadline));
      const isWanted = () => entries.every((entry) => entry.caller || entry.mayHaveTakenEffect);
      try {
        const decisions = await this.#send(entries, { isWanted, isUncertain: false, deadline }, yields);
        entries.forEach((entry, index) => this.#decide(entry, decisions[index]!));
        return false;
      } catch (thrown) {
        if (thrown instanceof Paused) return true;
        const error = thrown as QueenError;
        if (thrown instanceof UnavailableError) continue;
        // A refusal of the whole request says nothing about any one call.
        if (entries.length > 1 && !(thrown instanceof UnauthorizedError)) return this.#storeEach(entries, yields);
        for (const entry of entries) this.#end(entry)?.reject(copy(error, entry.isUncertain || error.mayHaveTakenEffect));
      }
    }
    return false;
  }

  /** Sends each alone. An entry stays behind an earlier one for its key or timer that has to be repeated. */
  async #storeEach(entries: Entry[], yields: Yielding): Promise<boolean> {
    const blocked = new Set<string>();
    for (const entry of entries) {
      if (!entry.names.some((name) => blocked.has(name)) && (await this.#store([entry], yields))) await pauseSlot();
      if (entry.state === "taken") for (const name of entry.names) blocked.add(name);
    }
    return false;
  }

  async #send(entries: Entry[], progress: NonNullable<Entry["progress"]>, yields: Yielding): Promise<Decision[]> {
    const isLone = entries.length === 1;
    const request = isLone ? loneCall(entries[0]!.body) : batchCall(entries.map((entry) => entry.body));
    const call = { ...request, versionCheck: VersionCheck.strict, progress, yields, deadline: () => progress.deadline };
    for (const entry of entries) entry.progress = progress;
    try {
      const { body, isRepeated } = await detached(() => this.#transport.send(call), isLone ? entries[0]!.context : undefined);
      progress.isUncertain = isRepeated;
      return isLone ? [{ status: 200, body: body as TransactionResult }] : (body as Decision[]);
    } finally {
      for (const entry of entries) {
        entry.isUncertain = entry.mayHaveTakenEffect;
        entry.failure = progress.failure ?? entry.failure;
        entry.progress = undefined;
      }
    }
  }

  /** After a transient status, the entry stays as it is. */
  #decide(entry: Entry, { status, body }: Decision): void {
    if (status === 200) return this.#end(entry)?.resolve(body);
    const { reason, code, isFinal, isUnknown } = (entry.failure = failureOf(this.#transport.route!.urls[0]!, status, body));
    entry.isUncertain ||= isUnknown;
    if (isFinal) this.#end(entry)?.reject(refusal(status, reason, { code, mayHaveTakenEffect: entry.isUncertain }));
  }

  #expire(entry: Entry): void {
    entry.caller?.reject(unavailable(entry.progress?.failure ?? entry.failure, entry.mayHaveTakenEffect));
    entry.caller = undefined;
    if (entry.state === "waiting") this.#end(entry);
  }

  /** Returns the caller, if that still waits. */
  #end(entry: Entry): Entry["caller"] {
    const { caller } = entry;
    entry.caller = undefined;
    clearTimeout(entry.timer);
    this.#order.end(entry);
    if (this.#order.readyCount > 0) this.#dispatchSoon();
    return caller;
  }
}

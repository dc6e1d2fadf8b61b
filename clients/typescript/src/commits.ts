// Sends the transactions that are committed outside a job's ack. Concurrent ones share a request (rule T1).

import { copy, type QueenError, refusal, UnauthorizedError, UnavailableError } from "./errors.js";
import { KeyOrder, Place } from "./key-order.js";
import { requestsMax } from "./producer.js";
import { coalesced, now, sleepUntil, TIMER_MAX_MS } from "./time.js";
import { currentContext, detached } from "./tracing.js";
import { batchCall, bodyOf, type Decision, lastResult, loneCall, type TransactionResult, TRANSACTIONS_MAX } from "./transaction.js";
import { type Failure, failureOf, pauseMs, type Progress, type Transport, unavailable } from "./transport.js";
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
  #requests = 0;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Commits one operation on the named key or timer, after `check` has passed, and returns its result. */
  write<T>(list: "kv" | "timers", name: string, operation: string, check?: Promise<void>): Promise<T> {
    const encoded = { body: bodyOf(list, [operation]), names: [name], hasPushes: false };
    return this.commit(encoded.names, check?.then(() => encoded) ?? encoded);
  }

  /** Returns the result of the last operation. The call takes its place for `names` at once, also if it is encoded later. */
  async commit<T>(names: string[], encoded: Encoded | Promise<Encoded>): Promise<T> {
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
    if (this.#requests > 0 || entry.waitsFor > 0 || this.#order.readyCount > 1) {
      entry.timer = setTimeout(() => entry.progress?.deadline !== entry.deadline && this.#expire(entry), Math.min(timeoutMs, TIMER_MAX_MS));
    }
    return lastResult(await new Promise<TransactionResult>((resolve, reject) => (entry.caller = { resolve, reject }))) as T;
  }

  #dispatch(): void {
    const { batchSize } = this.#transport.settings;
    while (this.#order.readyCount > 0 && this.#requests < requestsMax(batchSize)) {
      const batch = this.#order.take(Math.min(batchSize, TRANSACTIONS_MAX));
      this.#requests += 1;
      void this.#store(batch).then(() => {
        this.#requests -= 1;
        if (this.#order.readyCount > 0) this.#dispatchSoon();
      });
    }
  }

  /** Ends every entry, with as many requests as that takes. */
  async #store(entries: Entry[]): Promise<void> {
    for (let pauses = 0; ; ) {
      // An expired call that may have taken effect is repeated with the others, so that none of them overtakes it.
      const isAwaited = entries.some((entry) => entry.caller);
      for (const entry of entries) if (entry.state === "taken" && !entry.caller && !(isAwaited && entry.isUncertain)) this.#end(entry);
      entries = entries.filter((entry) => entry.state === "taken");
      if (entries.length === 0) return;
      const deadline = Math.max(...entries.map((entry) => entry.deadline));
      const isWanted = () => entries.every((entry) => entry.caller || entry.mayHaveTakenEffect);
      try {
        const decisions = await this.#send(entries, { isWanted, isUncertain: false, deadline });
        entries.forEach((entry, index) => this.#decide(entry, decisions[index]!));
        if (entries.every((entry) => entry.state === "ended")) return;
        if (entries.some((entry) => entry.caller)) await sleepUntil(Math.min(now() + pauseMs(pauses++), deadline));
      } catch (thrown) {
        const error = thrown as QueenError;
        for (const entry of entries) {
          if (error instanceof UnavailableError) {
            if (now() >= entry.deadline) this.#expire(entry);
          } else if (entries.length === 1 || error instanceof UnauthorizedError) {
            this.#end(entry)?.reject(copy(error, entry.isUncertain || error.mayHaveTakenEffect));
          } else {
            // A refusal of the whole request says nothing about any one call.
            await this.#store([entry]);
          }
        }
      }
    }
  }

  async #send(entries: Entry[], progress: NonNullable<Entry["progress"]>): Promise<Decision[]> {
    const isLone = entries.length === 1;
    const request = isLone ? loneCall(entries[0]!.body) : batchCall(entries.map((entry) => entry.body));
    const call = { ...request, versionCheck: VersionCheck.strict, progress, deadline: () => progress.deadline };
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

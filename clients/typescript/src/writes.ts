// Collects writes that are committed together, by `client.commit` or with a job's ack.

import { randomUUID } from "node:crypto";
import { withStep } from "./batch-fields.js";
import type { Commits } from "./commits.js";
import { type Draft, draftOf, encodeJob, type EnqueueOptions, type JobItem } from "./enqueue.js";
import { InvalidError } from "./errors.js";
import { requireVersion } from "./features.js";
import { type PushOptions, text } from "./input.js";
import type { Origin } from "./job-handle.js";
import { keyName, timerName } from "./key-order.js";
import type { JobDefinition } from "./kinds.js";
import { checkOptions } from "./known-options.js";
import { type DeleteOptions, type Guarded, type IncrOptions, keyWrite, merged, type PutOptions } from "./kv.js";
import { Lock } from "./locks.js";
import type { Settings } from "./options.js";
import { type MessageItem, pushing } from "./outgoing.js";
import { type EnqueueResult, ENQUEUES } from "./producer-routes.js";
import { cancellation, type LaterOptions, pushingLater, scheduling, TIMER_OPTIONS, type TimerOptions } from "./timers.js";
import { commitAlone } from "./transaction.js";
import type { Transport } from "./transport.js";

const COMMIT_OPTIONS = new Set(["idempotencyKey"]);

export interface CommitOptions {
  /** For an hour, the same writes with this key are not committed again. Default: a random UUID. */
  idempotencyKey?: string;
}

/** A plain message or a job. A job's `json` is empty until its schema and its middleware have passed it. @internal */
export type Written = { type: "push" | "enqueue"; json: string; job?: JobItem; batch?: BatchEntry };

/** A batch that a handler has opened. `opening` has its finishing job, and may have gone with an earlier checkpoint. @internal */
export type OpenedBatch = { opening: Written; deadlineMs: number | undefined };

/** Each call on a batch is a write of its own, so that a checkpoint can take it, and a failed run can undo it. @internal */
export type BatchEntry = { of: OpenedBatch; step: "open" | "part" | "seal" };

/** Encoded operations. @internal */
export interface Writes {
  messages: Written[];
  keys: string[];
  /** Outside a job: the names of those keys and of the jobs that replace others, and whether any lock guards a key. */
  keyNames?: string[];
  isGuarded?: boolean;
  /** By queue and key, because a transaction may name a timer only once. */
  timers?: Map<string, string>;
  /** How many calls have named a timer, and the number of the latest one in effect for each. They add to `target`. */
  timerCalls?: { count: number; latest: Map<string, number>; target: Writes };
  /** The locks that are renewed in the background. Their guards are added at the commit. */
  guards?: Lock[];
  /** Middleware and enqueues that have not finished. */
  pending: Promise<unknown>[];
  /** The job's latest checkpoint. It rejects if that or an earlier one has failed. */
  checkpoint?: Promise<void>;
  /** Under a worker: every lock that guards the job. */
  locks?: Lock[];
  isJob: boolean;
  isClosed: boolean;
}

/** It has the other fields only if its type is `enqueue`. */
type TypedResult = EnqueueResult & { type?: string };

function isEnqueue({ type }: { type?: string }): boolean {
  return type === "enqueue";
}

/** @internal */
export function noWrites(isJob: boolean): Writes {
  return { messages: [], keys: [], pending: [], locks: undefined, isJob, isClosed: false };
}

/** Moves the writes so far into a new object, which also receives those that are pending. The locks go on guarding the job. @internal */
export function takeWrites(writes: Writes): Writes {
  const taken = { ...writes };
  if (taken.timerCalls) taken.timerCalls.target = taken;
  Object.assign(writes, { messages: [], keys: [], pending: [], timers: undefined, timerCalls: undefined });
  return taken;
}

/** Turns the writes of each batch into one job, in the place of the first. It leaves out what has yet to be encoded. @internal */
export function foldBatches(messages: Written[]): Written[] {
  const steps = new Map<OpenedBatch, { parts: string[]; seal: boolean }>();
  const kept = messages.filter(({ json, batch }) => {
    if (!batch) return json !== "";
    const isFirst = !steps.has(batch.of);
    if (isFirst) steps.set(batch.of, { parts: [], seal: false });
    const step = steps.get(batch.of)!;
    if (batch.step === "part" && json !== "") step.parts.push(json);
    if (batch.step === "seal") step.seal = true;
    return isFirst && batch.of.opening.json !== "";
  });
  const jobOf = (batch: OpenedBatch): Written => ({ type: "enqueue", json: withStep(batch.opening.json, { ...steps.get(batch)!, deadlineMs: batch.deadlineMs }) });
  return kept.map((written) => (written.batch ? jobOf(written.batch.of) : written));
}

/** The fields of a request to commit them, without braces. @internal */
export function encodeWrites({ messages: written, keys, timers }: Writes, acks: string[], conditions: string[]): string {
  const messages = written.some(({ batch }) => batch) ? foldBatches(written) : written;
  const operations = [...acks];
  // Neighbours of one type share an operation, so that a partition keeps the order of its pushes and jobs.
  for (let start = 0, end = 1; start < messages.length; end++) {
    const { type } = messages[start]!;
    if (messages[end]?.type === type) continue;
    const list = messages.slice(start, end).map(({ json }) => json);
    operations.push(`{"type":"${type}","${type === "push" ? "items" : "jobs"}":[${list.join(",")}]}`);
    start = end;
  }
  const lists = `"operations":[${operations.join(",")}],"kv":[${[...conditions, ...merged(keys)].join(",")}]`;
  return timers ? `${lists},"timers":[${[...timers.values()].join(",")}]` : lists;
}

/** Writes that are applied atomically. Its methods only encode them, and send nothing. */
export class Transaction {
  readonly #settings: Settings;
  readonly #transport: Transport | undefined;
  readonly #writes: Writes;

  /** @internal */
  constructor(settings: Settings, transport: Transport | undefined, writes = noWrites(false)) {
    this.#settings = settings;
    this.#transport = transport;
    this.#writes = writes;
  }

  /** If the partition already has the `transactionId`, the transaction is rolled back. */
  push(queue: string, data: unknown, options: Omit<PushOptions, "signal"> = {}): void {
    const { messages, isJob } = this.open();
    // Without generated IDs, a restarted program builds the same bytes for its idempotency key.
    const add = (item: MessageItem, fields: string) => void messages.push({ type: "push", json: item.hasGeneratedId && !isJob ? `{${fields}}` : item.json });
    this.#track(pushing(this.#settings, queue, data, options, add));
  }

  /** Like `client.enqueue`. A duplicate job is skipped, and the other writes are applied. */
  enqueue<Payload, Result, Data>(definition: JobDefinition<Payload, Result, Data>, payload: NoInfer<Payload>, options: EnqueueOptions = {}): void {
    this.addJob(draftOf(this.#settings, "write", definition, payload, options));
  }

  /** Like `client.pushLater`. */
  pushLater(queue: string, data: unknown, options: LaterOptions): void {
    const add = this.#timerCall();
    this.#track(pushingLater(this.#settings, queue, data, options, (timer, key, target) => add(target, key, timer)));
  }

  /** Like `client.timers.schedule`. */
  schedule(queue: string, key: string, data: unknown, options: TimerOptions): void {
    const add = this.#timerCall();
    checkOptions("timer", options, TIMER_OPTIONS);
    this.#track(scheduling(this.#settings, queue, key, data, options, (timer, target) => add(target, key, timer)));
  }

  /** The timer need not be pending. */
  cancelTimer(queue: string, key: string): void {
    const add = this.#timerCall();
    add(queue, key, cancellation(queue, key));
  }

  put(namespace: string, key: string, value: unknown, options: PutOptions): void {
    this.#addKey(namespace, key, keyWrite("put", namespace, key, value, options, true), options);
  }

  incr(namespace: string, key: string, delta: number, options: IncrOptions): void {
    this.#addKey(namespace, key, keyWrite("incr", namespace, key, delta, options, true), options);
  }

  /** Without `expect`, the key need not exist. */
  delete(namespace: string, key: string, options: DeleteOptions = {}): void {
    this.#addKey(namespace, key, keyWrite("delete", namespace, key, undefined, options, options.expect !== undefined), options);
  }

  /** Returns what the handles of its jobs need. @internal */
  static async commit(transport: Transport, commits: Commits, transaction: Transaction, options: CommitOptions): Promise<Origin[]> {
    if (!(transaction instanceof Transaction)) throw new InvalidError("invalid transaction: use client.transaction()");
    const writes = transaction.#writes;
    if (writes.isJob) throw new InvalidError("a job is committed with its ack, when its handler returns");
    checkOptions("commit", options, COMMIT_OPTIONS);
    const key = JSON.stringify(text("idempotencyKey", options.idempotencyKey ?? randomUUID()));
    writes.isClosed = true;
    if (writes.messages.length + writes.keys.length + writes.pending.length === 0 && !writes.timers) return [];
    const jobs = writes.messages.filter(isEnqueue);
    const check = jobs.length > 0 ? requireVersion(transport, 15, "an enqueue") : undefined;
    // They stay in the list, so that a failed middleware also fails a second commit.
    const pending = check || writes.pending.length > 0 ? Promise.all([...writes.pending, check]) : undefined;
    const bodyWith = (conditions: string[]) => `{"idempotencyKey":${key},${encodeWrites(writes, [], conditions)}}`;
    let results: TypedResult[];
    if (writes.isGuarded) {
      await pending;
      const send = (conditions: string[], limit?: number) => commitAlone<TypedResult>(transport, bodyWith(conditions), limit);
      results = await (writes.guards ? Lock.unchanging(writes.guards, send) : send([]));
    } else {
      const names = () => [...(writes.keyNames ?? []), ...(writes.timers?.keys() ?? [])];
      const encode = () => ({ body: bodyWith([]), names: names(), hasPushes: writes.messages.length > 0 });
      results = await commits.commit(names(), pending?.then(encode) ?? encode());
    }
    return results.filter(isEnqueue).map((result, index) => ENQUEUES.outcomeOf(jobs[index]!.job!, result));
  }

  /** @internal */
  protected addJob(draft: Draft): Written {
    const writes = this.open();
    const { fields } = draft;
    // As for a push, only a handler generates an ID. The broker derives the others from the transaction's key.
    if (writes.isJob) fields.transactionId ??= randomUUID();
    const written: Written = { type: "enqueue", json: "" };
    const add = (job: JobItem): undefined => {
      Object.assign(written, { json: job.json, job });
      if (!writes.isJob && (fields.unique ?? fields.debounce) !== undefined) (writes.keyNames ??= []).push(job.orderKey);
    };
    this.#track(encodeJob(this.#settings, draft, add));
    // `commit` checks the version for an explicit transaction, so that a second call can pass.
    const check = writes.isJob && this.#transport && !writes.messages.findLast(isEnqueue) ? requireVersion(this.#transport, 15, "an enqueue") : undefined;
    this.#track(check);
    writes.messages.push(written);
    return written;
  }

  #addKey(namespace: string, key: string, operations: string[], { guard }: Guarded): void {
    const writes = this.open();
    writes.keys.push(...operations);
    if (!writes.isJob) (writes.keyNames ??= []).push(keyName(namespace, key));
    if (guard) writes.isGuarded = true;
    if (guard?.isKept && !writes.guards?.includes(guard)) writes.guards = [...(writes.guards ?? []), guard];
    if (writes.locks && guard?.holdFor(writes)) writes.locks.push(guard);
  }

  /** Numbers a call, so that it cannot replace a later one after middleware has delayed it. */
  #timerCall(): (queue: string, key: string, operation: string) => undefined {
    const writes = this.open();
    const calls = (writes.timerCalls ??= { count: 0, latest: new Map<string, number>(), target: writes });
    const number = ++calls.count;
    return (queue, key, operation) => {
      const name = timerName(queue, key);
      if (number < (calls.latest.get(name) ?? 0)) return;
      calls.latest.set(name, number);
      (calls.target.timers ??= new Map()).set(name, operation);
    };
  }

  #track(middleware: Promise<unknown> | undefined): void {
    // Its outcome is read only at the commit.
    middleware?.catch(() => {});
    if (middleware) this.#writes.pending.push(middleware);
  }

  /** @internal */
  protected open(): Writes {
    if (!this.#writes.isClosed) return this.#writes;
    const reason = this.#writes.isJob ? "the job's handler has returned" : "the transaction has been passed to commit";
    throw new InvalidError(`${reason}: await the work that adds writes`);
  }
}

// For an application's tests: the jobs and batches that requests would have stored.

import type { BatchStatus } from "./batch-handle.js";
import type { Priority } from "./kinds.js";
import { spreadPartition } from "./outgoing.js";

/** A field that does not apply is absent, such as the kind of a plain push. */
export interface EnqueuedJob {
  kind?: string;
  queue: string;
  /** For a plain message, the part of the partition before its first slash. */
  key?: string;
  /** It begins with the key and a slash. For an unordered job, the rest is a stand-in, and a broker chooses another name. */
  partition: string;
  id?: string;
  unique?: string;
  delayMs?: number;
  at?: Date;
  cron?: string;
  priority?: Priority;
  expiryMs?: number;
  /** The name of the failure job's kind. */
  onFailure?: string;
  /** For a part, the ID of its batch. */
  partOf?: string;
  payload: unknown;
}

/** A batch, with the fields of its finishing job. */
export interface RecordedBatch extends EnqueuedJob {
  deadlineMs?: number;
  /** Each part once, also if it was added again. */
  parts: EnqueuedJob[];
  sealed: boolean;
  cancelled: boolean;
  /** What `counts()` reports. No part runs, so a test sets these numbers. The other parts are pending, or cancelled with the batch. */
  ended: { completed: number; failed: number };
}

/** A job, an item of a push, or an operation on a timer. Only a job has `kind`. @internal */
export type Operation = Omit<EnqueuedJob, "partition"> & {
  partition?: string;
  op?: string;
  headers?: { kind?: string };
  transactionId?: string;
  idempotencyKey?: string;
  txn?: string;
  schedule?: string;
  deliverAt?: string;
  batch?: { parts: Operation[]; seal: boolean; deadlineMs?: number };
};

type Named = Pick<Operation, "queue" | "kind" | "key" | "transactionId">;

function nameOf({ queue, kind, key, transactionId }: Named): string {
  return JSON.stringify([queue, kind, key, transactionId]);
}

/** @internal */
export class Recorded {
  readonly enqueued: EnqueuedJob[] = [];
  readonly batches: RecordedBatch[] = [];
  readonly #byName = new Map<string, { batch: RecordedBatch; partNames: Set<string> }>();

  add(operations: Operation[]): void {
    for (const operation of operations) {
      if (operation.batch) this.#addToBatch(operation, operation.batch);
      else if (!operation.op || operation.op === "schedule") this.enqueued.push(jobOf(operation));
    }
  }

  find(finishingJob: Named): RecordedBatch | undefined {
    return this.#byName.get(nameOf(finishingJob))?.batch;
  }

  #addToBatch(job: Operation, { parts, seal, deadlineMs }: NonNullable<Operation["batch"]>): void {
    if (!this.find(job)) {
      const batch = { ...jobOf(job), ...(deadlineMs && { deadlineMs }), parts: [], sealed: false, cancelled: false, ended: { completed: 0, failed: 0 } };
      this.#byName.set(nameOf(job), { batch, partNames: new Set() });
      this.batches.push(batch);
    }
    const { batch, partNames } = this.#byName.get(nameOf(job))!;
    if (batch.sealed) return;
    for (const part of parts) {
      if (partNames.has(nameOf(part))) continue;
      partNames.add(nameOf(part));
      const added = jobOf({ ...part, partOf: batch.id });
      batch.parts.push(added);
      this.enqueued.push(added);
    }
    batch.sealed = seal;
  }
}

/** @internal */
export function statusOf(batch: RecordedBatch): BatchStatus {
  const { parts: { length: total }, ended: { completed, failed } } = batch;
  const rest = total - completed - failed;
  const counts = { total, pending: rest, completed, failed, cancelled: 0 };
  if (batch.cancelled) return { ...counts, state: "finished", reason: "cancelled", pending: 0, cancelled: rest };
  if (batch.sealed && rest === 0) return { ...counts, state: "finished", reason: "done" };
  return { ...counts, state: batch.sealed ? "sealed" : "open", reason: null };
}

function jobOf(operation: Operation): EnqueuedJob {
  const { priority, expiryMs, onFailure, partOf } = operation;
  const { headers, kind = headers?.kind, queue, transactionId, txn, idempotencyKey, schedule, unique, delayMs, deliverAt, cron, payload } = operation;
  const id = transactionId ?? txn ?? (schedule === undefined ? idempotencyKey : undefined);
  const partition = partitionOf(operation);
  const key = operation.key ?? /^(.*?)\//s.exec(partition)?.[1];
  const job = { kind, queue, key, partition, id, unique, delayMs, at: deliverAt && new Date(deliverAt), cron, priority, expiryMs, onFailure, partOf, payload };
  return Object.fromEntries(Object.entries(job).filter(([, value]) => value !== undefined)) as unknown as EnqueuedJob;
}

/** Stands in for the name that a broker gives. @internal */
export function partitionOf({ key, partition, schedule, unique, transactionId, idempotencyKey }: Operation): string {
  const name = partition ?? spreadPartition(schedule ?? unique ?? transactionId ?? idempotencyKey ?? "", key);
  return key === undefined ? name : `${key}/${name}`;
}

// For an application's tests: a client that lists what it would have stored, and needs no broker.

import { randomUUID } from "node:crypto";
import { Client } from "./client.js";
import { parseExact } from "./exact-json.js";
import type { ClientOptions } from "./options.js";
import { spreadPartition } from "./outgoing.js";

/** A field that does not apply is absent, such as the kind of a plain push. */
export interface EnqueuedJob {
  kind?: string;
  queue: string;
  /** For a plain message, the part of the partition before its first slash. */
  key?: string;
  /** It begins with the key and a slash. For an unordered job, the rest is `spread-N`, and a broker may choose another name. */
  partition: string;
  id?: string;
  unique?: string;
  delayMs?: number;
  at?: Date;
  cron?: string;
  payload: unknown;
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
};
type Lists = { items?: Operation[]; jobs?: Operation[] };
type Body = Lists & { operations?: Lists[]; timers?: Operation[]; transactions?: Body[] };

/** @internal */
export function enqueuedOf(operations: Operation[]): EnqueuedJob[] {
  return operations.filter(({ op }) => !op || op === "schedule").map((operation) => {
    const { headers, kind = headers?.kind, queue, transactionId, txn, idempotencyKey, schedule, unique, delayMs, deliverAt, cron, payload } = operation;
    const id = transactionId ?? txn ?? (schedule === undefined ? idempotencyKey : undefined);
    const partition = partitionOf(operation);
    const key = operation.key ?? /^(.*?)\//s.exec(partition)?.[1];
    const job = { kind, queue, key, partition, id, unique, delayMs, at: deliverAt && new Date(deliverAt), cron, payload };
    return Object.fromEntries(Object.entries(job).filter(([, value]) => value !== undefined)) as unknown as EnqueuedJob;
  });
}

/** Stands in for the name that a broker gives. */
function partitionOf({ key, partition, schedule, unique, transactionId, idempotencyKey }: Operation): string {
  const name = partition ?? spreadPartition(schedule ?? unique ?? transactionId ?? idempotencyKey ?? "", key);
  return key === undefined ? name : `${key}/${name}`;
}

function resultOf(job: Operation): object {
  const { key, schedule, transactionId = schedule ?? job.idempotencyKey ?? randomUUID() } = job;
  const partition = partitionOf(job);
  const isPlaced = key !== undefined || job.partition !== undefined;
  const timerKey = schedule !== undefined && isPlaced ? `${partition}/${schedule}` : schedule;
  return { type: "enqueue", status: "stored", transactionId, partition, messageId: randomUUID(), timerKey };
}

/** Enqueues, pushes, timers and commits succeed, and writes of keys are dropped. Any other call rejects with an `InvalidError`. */
export class RecordingClient extends Client {
  /** Every job so far, also those that a broker would drop as duplicates, or replace by a newer one. */
  readonly enqueued: EnqueuedJob[] = [];

  constructor(options: Pick<ClientOptions, "middleware" | "encode" | "decode" | "logger"> = {}) {
    super("http://recording.invalid", { ...options, fetch: (url, init) => Promise.resolve(this.#respond(url as string, init?.body as string | undefined)) });
  }

  #respond(url: string, body = "{}"): Response {
    if (url.endsWith("/health")) return Response.json({ raft: { kinds: 15, clusterVersion: 15 } });
    if (!/\/v1\/(push|jobs\/enqueue|transaction|transaction\/batch)$/.test(url)) return Response.json({ error: "a recording client only stores jobs: use startBroker" }, { status: 400 });
    return Response.json(this.#record(parseExact(body) as Body));
  }

  /** Returns what a broker would respond. */
  #record({ items, jobs, operations = [], timers = [], transactions }: Body): unknown {
    if (transactions) return transactions.map((transaction) => ({ status: 200, body: this.#record(transaction) }));
    const messages = items ?? jobs ?? operations.flatMap((operation) => operation.items ?? operation.jobs ?? []);
    for (const job of enqueuedOf([...messages, ...timers])) this.enqueued.push(job);
    if (items) return items.map((_, offset) => ({ status: "queued", message_id: randomUUID(), offset }));
    if (jobs) return { jobs: jobs.map(resultOf) };
    const results = operations.flatMap((operation) => operation.jobs ?? []).map(resultOf);
    return { success: true, results: [...results, { applied: true, status: "absent", deliverAt: new Date() }] };
  }
}

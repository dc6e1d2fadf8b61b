// For an application's tests: a client that lists what it would have stored, and needs no broker.

import { randomUUID } from "node:crypto";
import { Client } from "./client.js";
import { parseExact } from "./exact-json.js";
import type { ClientOptions } from "./options.js";

/** A field that does not apply is absent, such as the kind of a plain push. `key` is the part of the partition before its first slash. */
export type EnqueuedJob = { kind?: string; queue: string; key?: string; partition: string; id?: string; delayMs?: number; at?: Date; cron?: string; payload: unknown };
/** An item of a push, or an operation on a timer. @internal */
export type Operation = EnqueuedJob & { op?: string; headers?: { kind?: string }; transactionId?: string; txn?: string; deliverAt?: string };
type Body = { items?: Operation[]; operations?: { items: Operation[] }[]; timers?: Operation[]; transactions?: Body[] };

/** @internal */
export function enqueuedOf(operations: Operation[]): EnqueuedJob[] {
  return operations.filter(({ op }) => !op || op === "schedule").map(({ headers, queue, partition, transactionId, txn, delayMs, deliverAt, cron, payload }) => {
    const key = /^(.*?)\//s.exec(partition)?.[1];
    const job = { kind: headers?.kind, queue, key, partition, id: transactionId ?? txn, delayMs, at: deliverAt && new Date(deliverAt), cron, payload };
    return Object.fromEntries(Object.entries(job).filter(([, value]) => value !== undefined)) as EnqueuedJob;
  });
}

/** Enqueues, pushes, timers and commits succeed, and writes of keys are dropped. Any other call rejects with an `InvalidError`. */
export class RecordingClient extends Client {
  /** Every job so far, also those that a broker would drop as duplicates or replace by a debounce. */
  readonly enqueued: EnqueuedJob[] = [];

  constructor(options: Pick<ClientOptions, "middleware" | "encode" | "decode" | "logger"> = {}) {
    super("http://recording.invalid", { ...options, fetch: (url, init) => Promise.resolve(this.#respond(url as string, init?.body as string | undefined)) });
  }

  #respond(url: string, body = "{}"): Response {
    if (url.endsWith("/health")) return Response.json({ raft: { kinds: 14, clusterVersion: 14 } });
    if (url.endsWith("/v1/jobs/prepare")) return Response.json({ separator: "/" });
    if (!/\/v1\/(push|transaction|transaction\/batch)$/.test(url)) return Response.json({ error: "a recording client only stores jobs: use startBroker" }, { status: 400 });
    return Response.json(this.#record(parseExact(body) as Body));
  }

  /** Returns what a broker would respond. */
  #record({ items = [], operations = [], timers = [], transactions }: Body): unknown {
    if (transactions) return transactions.map((transaction) => ({ status: 200, body: this.#record(transaction) }));
    for (const job of enqueuedOf([...items, ...operations.flatMap(({ items }) => items), ...timers])) this.enqueued.push(job);
    if (items.length > 0) return items.map((_, offset) => ({ status: "queued", message_id: randomUUID(), offset }));
    return { success: true, results: [{ applied: true, status: "absent", deliverAt: new Date() }] };
  }
}

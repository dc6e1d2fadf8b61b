// For an application's tests: a client that lists what it would have stored, and needs no broker.

import { randomUUID } from "node:crypto";
import { Client } from "./client.js";
import { parseExact } from "./exact-json.js";
import type { ClientOptions } from "./options.js";
import { type EnqueuedJob, type Operation, partitionOf, Recorded, type RecordedBatch, statusOf } from "./recorded-jobs.js";

type Lists = { items?: Operation[]; jobs?: Operation[] };
type Body = Lists & { operations?: Lists[]; timers?: Operation[]; transactions?: Body[] };

function resultOf(job: Operation): object {
  const { key, schedule, transactionId = schedule ?? job.idempotencyKey ?? randomUUID() } = job;
  const partition = partitionOf(job);
  const isPlaced = key !== undefined || job.partition !== undefined;
  const timerKey = schedule !== undefined && isPlaced ? `${partition}/${schedule}` : schedule;
  return { type: "enqueue", status: "stored", transactionId, partition, messageId: randomUUID(), timerKey };
}

/** Enqueues, pushes, timers, commits and the calls of batches succeed, and writes of keys are dropped. Any other call rejects with an `InvalidError`. */
export class RecordingClient extends Client {
  readonly #recorded = new Recorded();
  /** Every job so far, also those that a broker would drop as duplicates, or replace by a newer one. A batch's parts are listed once. */
  readonly enqueued: EnqueuedJob[] = this.#recorded.enqueued;
  /** Every batch so far. Opening a sealed one again reports `duplicate`. */
  readonly batches: RecordedBatch[] = this.#recorded.batches;

  constructor(options: Pick<ClientOptions, "middleware" | "encode" | "decode" | "logger"> = {}) {
    super("http://recording.invalid", { ...options, fetch: (url, init) => Promise.resolve(this.#respond(url as string, init?.body as string | undefined)) });
  }

  #respond(url: string, body = "{}"): Response {
    if (url.endsWith("/health")) return Response.json({ raft: { kinds: 15, clusterVersion: 15 } });
    const batchRoute = /\/v1\/jobs\/batch(?:\/(read|cancel))?$/.exec(url);
    if (batchRoute) return this.#respondForBatch(batchRoute[1], parseExact(body) as Operation);
    if (!/\/v1\/(push|jobs\/enqueue|transaction|transaction\/batch)$/.test(url)) return Response.json({ error: "a recording client only stores jobs: use startBroker" }, { status: 400 });
    return Response.json(this.#record(parseExact(body) as Body));
  }

  #respondForBatch(action: string | undefined, job: Operation): Response {
    // Without queues, the batch has no dead letters.
    const report = (batch: RecordedBatch): object => ({ ...statusOf(batch), id: batch.id, queues: [] });
    const known = this.#recorded.find(job);
    if (action === undefined) {
      const status = known?.sealed ? "duplicate" : "stored";
      const before = known?.parts.length ?? 0;
      this.#recorded.add([job]);
      const batch = this.#recorded.find(job)!;
      return Response.json({ ...resultOf(job), status, added: batch.parts.length - before, batch: report(batch) });
    }
    if (!known) return Response.json({ error: "this recording client has opened no such batch", code: "batch_not_found" }, { status: 404 });
    if (action === "cancel" && statusOf(known).state !== "finished") known.cancelled = known.sealed = true;
    return Response.json(report(known));
  }

  /** Returns what a broker would respond. */
  #record({ items, jobs, operations = [], timers = [], transactions }: Body): unknown {
    if (transactions) return transactions.map((transaction) => ({ status: 200, body: this.#record(transaction) }));
    const messages = items ?? jobs ?? operations.flatMap((operation) => operation.items ?? operation.jobs ?? []);
    this.#recorded.add([...messages, ...timers]);
    if (items) return items.map((_, offset) => ({ status: "queued", message_id: randomUUID(), offset }));
    if (jobs) return { jobs: jobs.map(resultOf) };
    const results = operations.flatMap((operation) => operation.jobs ?? []).map(resultOf);
    return { success: true, results: [...results, { applied: true, status: "absent", deliverAt: new Date() }] };
  }
}

// Imports an archive of documents as a batch. The broker counts the documents, and reports each final failure and the end.

import { type BatchOutcome, type Client, DeadLetter, defineJob, type Job, type KindHandler } from "queen-client";

export type Import = { tenant: string; archive: string };
export type Document = Import & { name: string };

/** The systems that an import calls. */
export interface Library {
  /** Resolves to false if the document is malformed. */
  parse(document: Document, signal: AbortSignal): Promise<boolean>;
  markFailed(document: Document, error: string): Promise<void>;
  summarize(request: Import, outcome: BatchOutcome): Promise<void>;
}

const documents = { queue: "documents", group: "workers", key: (request: Import) => request.tenant };

export const markFailed = defineJob<Document>({ ...documents, name: "document.failed" });
export const parseBulk = defineJob<Document>({ ...documents, name: "document.bulk", priority: "low", onFailure: markFailed, timeLimitMs: 60_000 });
/** A user waits for it. It shares the queue, and so each tenant's rate, with `parseBulk`. */
export const parseUrgent = defineJob<Document>({ ...documents, name: "document.urgent", priority: "high", onFailure: markFailed, expiryMs: 60_000 });
export const importDone = defineJob<Import>({ ...documents, name: "import.done", id: (request) => request.archive });

export async function limitDocuments(client: Client, ratePerSecond: number): Promise<void> {
  // A document that crashes its worker becomes a dead letter after four deliveries.
  await client.configure("documents", { preset: "jobs", retryLimit: 2, maxDeliveries: 4 });
  await client.configureKeys("documents", { ratePerSecond });
}

/** After a crash, call it again: the batch stores each document once. Resolves to false if the archive was imported already. */
export async function startImport(client: Client, request: Import, names: Iterable<string>): Promise<boolean> {
  const { duplicate } = await client.batch(importDone, request, { deadlineMs: 86_400_000 }, async (batch) => {
    for (const name of names) await batch.enqueue(parseBulk, { ...request, name }, { id: name });
  });
  return !duplicate;
}

export async function importProgress(client: Client, { tenant, archive }: Import): Promise<string> {
  const { total, pending, failed } = await client.batchOf(importDone, archive, { key: tenant }).counts();
  return `${total - pending} of ${total}, ${failed} failed`;
}

export async function cancelImport(client: Client, { tenant, archive }: Import): Promise<void> {
  await client.batchOf(importDone, archive, { key: tenant }).cancel();
}

async function parse(library: Library, job: Job<Document>): Promise<void> {
  if (!(await library.parse(job.data, job.signal))) throw new DeadLetter("the document is malformed");
}

export function importHandlers(library: Library): KindHandler[] {
  return [
    parseBulk.handle((job) => parse(library, job)),
    parseUrgent.handle((job) => parse(library, job)),
    markFailed.handle((job) => library.markFailed(job.data, job.failure!.error)),
    importDone.handle((job) => library.summarize(job.data, job.batch!)),
  ];
}

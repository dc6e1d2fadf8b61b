// What the service does with its client: its set-up, its calls, its worker, and a repair.

import type { Client, Worker } from "queen-client";
import { type Backend, exportPages, report, send } from "./handlers.js";
import { importHandlers } from "./imports.js";
import { buildReport, deliverWebhook, type Edit, exportData, indexDocument, type Mail, sendDigest, sendMail } from "./jobs.js";

export async function limitMail(client: Client): Promise<void> {
  await client.configure("mail", { preset: "jobs" });
  await client.configureKeys("mail", { maxInFlight: 8 });
}

/** Resolves to the key of the report's timer. */
export async function signUp(client: Client, tenant: string, to: string): Promise<string> {
  await client.enqueue(sendMail, { tenant, to });
  return client.schedule(buildReport, { tenant, to }, { name: "nightly", cron: "0 3 * * *", timezone: "Europe/Rome" });
}

export async function saveDocument(client: Client, edit: Edit, event: number): Promise<void> {
  const writes = client.transaction();
  writes.enqueue(deliverWebhook, { tenant: edit.tenant, endpoint: "crm", event });
  writes.enqueue(indexDocument, edit);
  await client.commit(writes);
}

export function createWorker(client: Client, backend: Backend): Worker {
  const handlers = [
    sendMail.handle((job) => send(backend, job.data, "Welcome")),
    sendDigest.handle((job) => send(backend, job.data, "Your report")),
    deliverWebhook.handle((job) => backend.post(job.data)),
    buildReport.handle(report),
    indexDocument.handle((job) => backend.index(job.data)),
    exportData.handle((job) => exportPages(backend, job)),
    ...importHandlers(backend),
  ];
  return client.workerFor(handlers, { concurrency: 32, stopTimeoutMs: 5000 });
}

export async function repairAddresses(client: Client): Promise<void> {
  for await (const { id, data } of client.deadLetters.iterate<Mail>("mail", { error: "invalid address", where: "headers.kind = 'mail.send'" })) {
    await client.deadLetters.replay(id, { payload: { ...data, to: data.to.replace(",", ".") } });
  }
}

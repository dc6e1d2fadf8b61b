// Runs the service against the empty broker at QUEEN_URL, with a backend that only takes notes.

import { setTimeout as sleep } from "node:timers/promises";
import { Client, type JobHandle, type JobState } from "queen-client";
import type { Backend } from "./handlers.js";
import { importProgress, limitDocuments, startImport } from "./imports.js";
import { exportData, sendMail } from "./jobs.js";
import { createWorker, limitMail, repairAddresses, saveDocument, signUp } from "./service.js";

const events: number[] = [];
const subjects: string[] = [];
const indexed: string[] = [];
const marked: string[] = [];
const summaries: string[] = [];
const backend: Backend = {
  post: async ({ event }) => void events.push(await sleep(5, event)),
  mail: ({ to }, subject) => Promise.resolve(!to.startsWith("gone") && subjects.push(subject) > 0),
  index: async ({ document }) => void indexed.push(await sleep(5, document)),
  writePage: (_request, _page, signal) => sleep(100, undefined, { signal }),
  parse: ({ name }) => Promise.resolve(name.endsWith(".pdf")),
  markFailed: ({ name }) => Promise.resolve(void marked.push(name)),
  summarize: ({ archive }, { reason }) => Promise.resolve(void summaries.push(`${archive} is ${reason}`)),
};

async function until(condition: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await condition())) await sleep(50);
}

async function untilAll(jobs: JobHandle[], state: JobState): Promise<void> {
  for (const job of jobs) await until(async () => (await job.state()) === state);
}

const client = Client.fromEnv();
await limitMail(client);
await limitDocuments(client, 100);
const running = createWorker(client, backend).serve();

const nightly = await signUp(client, "acme", "ada@acme.test");
await until(() => subjects.length === 1);
await client.timers.run("reports", nightly);
await until(() => subjects.length === 2);
console.log(`mail: ${subjects.join(", ")}`);

for (const event of [1, 2, 3]) await saveDocument(client, { tenant: "acme", document: "plan" }, event);
await until(() => events.length === 3 && indexed.length > 0);
console.log(`webhooks: ${events.join(", ")}; indexed: ${indexed[0]}`);

const small = await client.enqueue(exportData, { tenant: "acme", id: "may", pages: 3 });
console.log(`exported ${await small.result()}`);

await client.enqueue(exportData, { tenant: "acme", id: "all", pages: 10_000 });
const large = client.job(exportData, "all", { key: "acme" });
await until(async () => (await large.progress()) !== undefined);
await large.cancel();
await untilAll([large], "cancelled");
console.log(`the large export is ${await large.state()}`);

const request = { tenant: "acme", archive: "may.zip" };
await startImport(client, request, ["a.pdf", "b.exe", "c.pdf"]);
await until(() => summaries.length > 0 && marked.length > 0);
console.log(`${summaries[0]}: ${await importProgress(client, request)} (${marked[0]})`);

// A bad mailing list: one address in ten has a comma, and the other mailboxes do not exist.
const addresses = Array.from({ length: 2000 }, (_, n) => (n % 10 === 0 ? `user${n}@acme,test` : `gone${n}@acme.test`));
const mails = await Promise.all(addresses.map((to) => client.enqueue(sendMail, { tenant: "acme", to })));
await untilAll(mails, "failed");
await repairAddresses(client);
const repaired = mails.filter((_, n) => n % 10 === 0);
await untilAll(repaired, "completed");
console.log(`${repaired.length} mails completed, ${await client.deadLetters.deleteAll("mail", { error: "does not exist" })} dead letters deleted`);

await client.close();
await running;

// The unit tests of the service. They need no broker.

import assert from "node:assert/strict";
import { test } from "node:test";
import { DeadLetter } from "queen-client";
import { makeJob, RecordingClient, writesOf } from "queen-client/testing";
import { type Backend, exportPages, report, send } from "./handlers.js";
import { saveDocument, signUp } from "./service.js";

const backend: Backend = {
  post: () => Promise.resolve(),
  mail: () => Promise.resolve(true),
  index: () => Promise.resolve(),
  writePage: (_request, _page, signal) => Promise.resolve(signal.throwIfAborted()),
  parse: () => Promise.resolve(true),
  markFailed: () => Promise.resolve(),
  summarize: () => Promise.resolve(),
};

await test("a new tenant gets a mail and a nightly report", async () => {
  const client = new RecordingClient();
  assert.match(await signUp(client, "acme", "ada@acme.test"), /^acme\/spread-\d+\/nightly$/);
  assert.deepEqual(client.enqueued.map(({ kind, key, cron }) => [kind, key, cron]), [
    ["mail.send", "acme", undefined],
    ["report.build", "acme", "0 3 * * *"],
  ]);
});

await test("an edit sends an ordered webhook, and is indexed later", async () => {
  const client = new RecordingClient();
  await saveDocument(client, { tenant: "acme", document: "plan" }, 7);
  const [webhook, index] = client.enqueued;
  assert.deepEqual([webhook?.partition, webhook?.payload], ["acme/crm", { tenant: "acme", endpoint: "crm", event: 7 }]);
  assert.deepEqual([index?.kind, index?.delayMs], ["document.index", 1000]);
});

await test("a report sends one digest a day, in the queue of all mail", () => {
  const job = makeJob({ tenant: "acme", to: "ada@acme.test" });
  report(job);
  const day = job.createdAt.toISOString().slice(0, 10);
  assert.deepEqual(writesOf(job).enqueued.map(({ kind, queue, id }) => [kind, queue, id]), [["mail.digest", "mail", `${day}:ada@acme.test`]]);
});

await test("a wrong address is not retried", async () => {
  await assert.rejects(send(backend, { tenant: "acme", to: "ada@acme,test" }, "Welcome"), DeadLetter);
});

await test("an export continues at its checkpoint", async () => {
  const job = makeJob({ tenant: "acme", id: "may", pages: 4 }, { checkpoint: 2 });
  assert.equal(await exportPages(backend, job), "may.csv");
  assert.deepEqual(writesOf(job).checkpoints, [3, 4]);
  assert.deepEqual(writesOf(job).progress.at(-1), { done: 4, of: 4 });
});

await test("a cancelled export writes no further page", async () => {
  const job = makeJob({ tenant: "acme", id: "may", pages: 4 }, { signal: AbortSignal.abort() });
  await assert.rejects(exportPages(backend, job), { name: "AbortError" });
  assert.deepEqual(writesOf(job).checkpoints, []);
});

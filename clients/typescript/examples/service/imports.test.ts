// The unit tests of the import. They need no broker.

import assert from "node:assert/strict";
import { test } from "node:test";
import { DeadLetter, type Job } from "queen-client";
import { makeJob, RecordingClient } from "queen-client/testing";
import { cancelImport, importHandlers, importProgress, type Library, startImport } from "./imports.js";

const request = { tenant: "acme", archive: "may.zip" };
const document = { ...request, name: "a.pdf" };

/** Runs the handler of a kind, and resolves to what it has told the library. */
async function run(kind: string, job: Job): Promise<string[]> {
  const notes: string[] = [];
  const library: Library = {
    parse: () => Promise.resolve(false),
    markFailed: ({ name }, error) => Promise.resolve(void notes.push(`${name}: ${error}`)),
    summarize: ({ archive }, { completed, total }) => Promise.resolve(void notes.push(`${archive}: ${completed} of ${total}`)),
  };
  await importHandlers(library).find((handler) => handler.kind === kind)!.run(job);
  return notes;
}

await test("an archive is imported once, as a batch of bulk jobs", async () => {
  const client = new RecordingClient();
  assert.equal(await startImport(client, request, ["a.pdf", "b.pdf"]), true);
  assert.equal(await startImport(client, request, ["a.pdf", "b.pdf"]), false);
  assert.deepEqual(client.batches.map(({ kind, id, sealed }) => [kind, id, sealed]), [["import.done", "may.zip", true]]);
  assert.deepEqual(client.enqueued.map(({ id, priority, onFailure }) => [id, priority, onFailure]), [
    ["a.pdf", "low", "document.failed"],
    ["b.pdf", "low", "document.failed"],
  ]);
});

await test("an import shows its progress, and can be cancelled", async () => {
  const client = new RecordingClient();
  await startImport(client, request, ["a.pdf", "b.pdf", "c.pdf"]);
  client.batches[0]!.ended = { completed: 1, failed: 1 };
  assert.equal(await importProgress(client, request), "2 of 3, 1 failed");
  await cancelImport(client, request);
  assert.equal(client.batches[0]!.cancelled, true);
});

await test("a malformed document is not retried, and its row is marked", async () => {
  await assert.rejects(run("document.bulk", makeJob(document)), DeadLetter);
  const job = makeJob(document, { failure: { error: "malformed" } });
  assert.deepEqual(await run("document.failed", job), ["a.pdf: malformed"]);
});

await test("the summary has the counts", async () => {
  const job = makeJob(request, { batch: { completed: 7, failed: 3 } });
  assert.deepEqual(await run("import.done", job), ["may.zip: 7 of 10"]);
});

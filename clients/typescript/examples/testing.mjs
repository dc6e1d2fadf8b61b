// Tests a handler, without a broker and with one.

import assert from "node:assert/strict";
import { Client } from "queen-client";
import { makeJob, startBroker, writesOf } from "queen-client/testing";

/** @param {import("queen-client").Job} job */
function handle(job) {
  job.push("receipts", job.data);
  return "sent";
}

const job = makeJob({ amount: 120 }, { attempt: 2 });
handle(job);
assert.deepEqual(writesOf(job).pushes.map(({ queue }) => queue), ["receipts"]);

const broker = await startBroker();
const client = new Client(broker.url);
try {
  client.worker("payments", "cards", handle, { resultTtlSeconds: 60 }).run();
  assert.equal(await client.result(await client.push("payments", { amount: 120 }), "cards"), "sent");
} finally {
  await client.close();
  await broker.stop();
}

console.log("both tests passed");

// Retries a failing message until it becomes a dead letter, and replays it. See docs/retries.md.

import { Client } from "queen-client";

const client = Client.fromEnv();
const QUEUE = "example-payments";
const blockedCards = new Set(["card-1"]);

/** Runs a worker until one payment has succeeded. */
async function chargeOne() {
  /** @param {import("queen-client").Job<{ card: string }>} job */
  function charge(job) {
    console.log(`${job.transactionId}: attempt ${job.attempt}`);
    if (blockedCards.has(job.data.card)) throw new Error("card declined");
    worker.stop();
  }
  const worker = client.worker(QUEUE, "billing", charge);
  await worker.run();
}

await client.request("DELETE", `/api/v1/resources/queues/${QUEUE}`);
await client.configure(QUEUE, { retryLimit: 2, retryDelay: 100 });
for (const n of [1, 2]) {
  await client.push(QUEUE, { card: `card-${n}` }, { partition: "customer-42", transactionId: `payment-${n}` });
}

// The second payment runs only after the first has become a dead letter.
await chargeOne();
blockedCards.clear();

for await (const letter of client.deadLetters.iterate(QUEUE)) {
  const [error] = letter.errorMessage.split("\n"); // The stack follows.
  console.log(`dead letter ${letter.transactionId}: ${error}`);
}
await client.deadLetters.replayAll(QUEUE);

await chargeOne();
await client.close();

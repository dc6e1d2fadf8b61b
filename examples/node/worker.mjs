// Pushes three orders and consumes them with a worker. See docs/messages.md.

import { Client } from "queen-client";

const client = Client.fromEnv();

/** @param {import("queen-client").Job<{ id: number }>} job */
function bill(job) {
  console.log(`${job.partition}: order ${job.data.id}`);
  if (job.data.id === 3) worker.stop(); // A service omits this, and keeps running.
}

for (const id of [1, 2, 3]) await client.push("example-orders", { id }, { partition: "customer-42" });

const worker = client.worker("example-orders", "billing", bill, { concurrency: 8, stopTimeoutMs: 5000 });
await worker.serve();
await client.close();

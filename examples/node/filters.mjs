// Reviews only the large refunds of a queue of payments. See docs/filters.md.

import { Client } from "queen-client";

const client = Client.fromEnv();
const QUEUE = "example-payments";

/** @param {import("queen-client").Job<{ kind: string, amount: number }>} job */
function review(job) {
  console.log(`${job.transactionId}: ${job.data.amount}`);
  if (job.transactionId === "payment-3") worker.stop();
}

await client.request("DELETE", `/api/v1/resources/queues/${QUEUE}`);
await client.configure(QUEUE, { preset: "recommended" });

const payments = [
  { kind: "charge", amount: 500 },
  { kind: "refund", amount: 120 },
  { kind: "refund", amount: 15 },
  { kind: "refund", amount: 300 },
];
for (const [n, payment] of payments.entries()) {
  await client.push(QUEUE, payment, { partition: "shop-1", transactionId: `payment-${n}` });
}

const worker = client.worker(QUEUE, "review", review, { where: "data.kind = 'refund' and data.amount >= 100" });
await worker.run();
await client.close();

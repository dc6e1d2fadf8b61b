// Turns each order into exactly one invoice and keeps a total. See docs/transactions.md.

import { Client } from "queen-client";

const client = Client.fromEnv();
const [ORDERS, INVOICES] = ["example-sales", "example-invoices"];

/** @param {import("queen-client").Job<{ amount: number }>} job */
function invoice(job) {
  const { amount } = job.data;
  job.push(INVOICES, { order: job.transactionId, amount }, { partition: job.partition });
  job.incr("example", "revenue", amount, { forever: true });
  // The writes of a failed attempt are discarded.
  if (job.transactionId === "order-2" && job.attempt === 1) throw new Error("simulated failure");
}

/** @param {import("queen-client").Job<{ order: string, amount: number }>} job */
function mail(job) {
  console.log(`invoice for ${job.data.order}: ${job.data.amount}`);
  if (job.data.order === "order-3") for (const worker of workers) worker.stop();
}

for (const queue of [ORDERS, INVOICES]) {
  await client.request("DELETE", `/api/v1/resources/queues/${queue}`);
  await client.configure(queue, { retryDelay: 100 });
}
await client.kv.delete("example", "revenue");
for (const n of [1, 2, 3]) {
  await client.push(ORDERS, { amount: 10 * n }, { partition: "customer-42", transactionId: `order-${n}` });
}

const workers = [client.worker(ORDERS, "invoicing", invoice), client.worker(INVOICES, "mailer", mail)];
await Promise.all(workers.map((worker) => worker.run()));

console.log(`revenue: ${(await client.kv.get("example", "revenue"))?.value}`);
await client.close();

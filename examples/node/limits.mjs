// Calls each customer's API at a limited rate, and delays one customer after a 429. See docs/limits.md.

import { Client, Retry } from "queen-client";

const client = Client.fromEnv();
const QUEUE = "example-calls";
const partitions = ["globex/order-1", "acme/order-7", "acme/order-8"];

/** @type {{ acme: number[], globex: number[] }} */
const statuses = { acme: [], globex: [] };
let succeeded = 0;

/**
 * Stands in for the customers' APIs. The first response of acme's is 429.
 * @param {string} partition
 */
async function callApi(partition) {
  const customer = partition.startsWith("acme/") ? "acme" : "globex";
  const status = customer === "acme" && statuses.acme.length === 0 ? 429 : 200;
  statuses[customer].push(status);
  return { status, retryAfterMs: 1000 };
}

/** @param {import("queen-client").Job} job */
async function call(job) {
  const { status, retryAfterMs } = await callApi(job.partition);
  const error = new Error(`HTTP ${status}`);
  if (status === 429 && job.attempt <= 20) throw new Retry(retryAfterMs, { wholeKey: true, cause: error });
  if (status >= 300) throw error;
  if (++succeeded === partitions.length) worker.stop();
}

await client.request("DELETE", `/api/v1/resources/queues/${QUEUE}`);
await client.configure(QUEUE, { preset: "recommended" });
await client.request("PUT", `/api/v1/limits/${QUEUE}`, {
  body: { perKey: { separator: "/", ratePerSecond: 5, maxInFlight: 1 } },
});
for (const partition of partitions) await client.push(QUEUE, {}, { partition });

const worker = client.worker(QUEUE, "callers", call, { concurrency: 8 });
await worker.run();

for (const [customer, responses] of Object.entries(statuses)) console.log(`${customer}: ${responses.join(", ")}`);
await client.close();

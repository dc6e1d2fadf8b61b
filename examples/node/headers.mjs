// Routes events by a header, and passes their headers to the next queue. See docs/headers.md.

import { Client } from "queen-client";

const client = Client.fromEnv();
const [EVENTS, REFUNDS] = ["example-events", "example-refunds"];

/** @param {import("queen-client").Job<{ order: number }>} job */
function refund(job) {
  console.log(`refund of order ${job.data.order}, region ${job.headers.region}`);
  router.stop();
  refunds.stop();
}

for (const queue of [EVENTS, REFUNDS]) {
  await client.request("DELETE", `/api/v1/resources/queues/${queue}`);
  await client.configure(queue, { preset: "recommended" });
}

await client.push(EVENTS, { order: 1 }, { headers: { type: "payment", region: "us" } });
await client.push(EVENTS, { order: 2 }, { headers: { type: "refund", region: "eu" } });

const router = client.worker(EVENTS, "router", (job) => {
  if (job.headers.type === "refund") job.push(REFUNDS, job.data, { headers: job.headers });
});

const refunds = client.worker(REFUNDS, "refunds", refund);
await Promise.all([router.run(), refunds.run()]);
await client.close();

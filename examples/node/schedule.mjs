// Sets a recurring timer, and handles three occurrences. See docs/recurring-timers.md.

import { Client } from "queen-client";

const client = Client.fromEnv();
const QUEUE = "example-reports";
let count = 0;

/** @param {import("queen-client").Job<{ report: string }>} job */
function report(job) {
  console.log(`${job.data.report} report ${++count}`);
  if (count === 3) worker.stop();
}

await client.request("DELETE", `/api/v1/resources/queues/${QUEUE}`);
await client.configure(QUEUE, { preset: "recommended" });

await client.timers.schedule(QUEUE, "sales", { report: "sales" }, { cron: "* * * * * *", timezone: "Europe/Rome" });

const worker = client.worker(QUEUE, "reporters", report, { stopTimeoutMs: 5000 });
await worker.serve();

if (await client.timers.cancel(QUEUE, "sales")) console.log("cancelled");
await client.close();

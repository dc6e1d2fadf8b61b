import { Client } from "queen-client";

const client = Client.fromEnv();
await client.configure("orders", { preset: "recommended", retentionEnabled: true, completedRetentionSeconds: 86400 }); // Backoff, and a day of history.
// Messages of one partition run in order, and all messages without a partition run one at a time.
// For jobs that need no order, use { spread: true } instead of a partition.
await client.push("orders", { id: 1 }, { partition: "customer-42" });

const worker = client.worker("orders", "billing", async (job) => {
  if (job.attempt === 1) throw new Error("the bank is down");
  console.log(`billed ${JSON.stringify(job.data)} on attempt ${job.attempt}`);
  worker.stop(); // A service omits this line: serve() stops on SIGTERM.
}, { concurrency: 8, stopTimeoutMs: 5000 });
await worker.serve();
await client.close();

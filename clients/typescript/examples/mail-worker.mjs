import { Client, DeadLetter } from "queen-client";

const client = Client.fromEnv();

/** @param {import("queen-client").Job<{ to: string }>} job */
async function send(job) {
  if (!job.data.to.includes("@")) throw new DeadLetter("invalid address");
  if (job.attempt === 1) throw new Error("the mail server is busy");
  return `sent ${job.headers.name} to ${job.data.to} on attempt ${job.attempt}`;
}

await client.worker("mail", "senders", send, { concurrency: 8, timeLimitMs: 30_000, stopTimeoutMs: 5000, resultTtlSeconds: 3600 }).serve();
await client.close();

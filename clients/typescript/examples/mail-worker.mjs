import { Client, DeadLetter } from "queen-client";
import { sendMail } from "./mail-kinds.mjs";

const send = sendMail.handle(async (job) => {
  if (!job.data.to.includes("@")) throw new DeadLetter("invalid address");
  if (job.attempt === 1) throw new Error("the mail server is busy");
  return `sent to ${job.data.to} on attempt ${job.attempt}`;
});

const client = Client.fromEnv();
await client.workerFor([send], { concurrency: 8, timeLimitMs: 30_000, stopTimeoutMs: 5000 }).serve();
await client.close();

// Every snippet of the README after the first, as one program.

import assert from "node:assert/strict";
import { Client, DeadLetter, Retry, UnavailableError } from "queen-client";

const urls = (process.env.QUEEN_URL ?? "http://localhost:6632").split(",");
const fetchToken = async () => process.env.QUEEN_TOKEN ?? "none";

/** @type {import("queen-client").Middleware} */
const timing = {
  push(message, next) {
    message.headers["sent-at"] = String(Date.now());
    return next();
  },
  async handle(job, next) {
    const result = await next();
    console.log(`${job.queue}: done after ${Date.now() - Number(job.headers["sent-at"])} ms`);
    return result;
  },
};

const client = new Client(urls, { token: fetchToken, timeoutMs: 30_000, middleware: [timing] });

try {
  const options = { partition: "customer-7", transactionId: crypto.randomUUID(), headers: { type: "card" } };
  const { offset } = await client.push("payments", { amount: 120 }, options);
  console.log(`stored at offset ${offset}`);
} catch (error) {
  if (!(error instanceof UnavailableError && error.mayHaveTakenEffect)) throw error;
  console.log("outcome unknown: push it again with the same transactionId");
}

for (let n = 0; n < 1000; n++) {
  await client.ready();
  client.push("readings", { n }, { partition: `sensor-${n % 10}` }).catch(console.error);
}

/** @param {number} amount @param {AbortSignal} signal */
async function charge(amount, signal) {
  signal.throwIfAborted();
  return amount > 0 ? "paid" : amount < 0 ? "declined" : "busy";
}

/** @param {import("queen-client").Job<{ amount: number }>} job */
async function handle(job) {
  const result = await charge(job.data.amount, job.signal);
  if (result === "busy") throw new Retry(30_000, { cause: new Error("the bank is busy") });
  if (result === "declined") throw new DeadLetter("card declined");
  job.push("receipts", job.data, { partition: job.partition });
  job.incr("shop", "revenue", job.data.amount, { forever: true });
}

const worker = client.worker("payments", "cards", handle, { concurrency: 16, stopTimeoutMs: 5000, where: "headers.type = 'card'" });
const running = worker.serve();

await client.push("payments", { amount: -1 }, { partition: "customer-7", headers: { type: "card" } });
while ((await client.deadLetters.list("payments")).length === 0) await new Promise((resolve) => setTimeout(resolve, 20));
worker.stop();
await running;

await client.pushLater("reminders", { order: 16 }, { delayMs: 60_000 });
await client.pushLater("reindex", { user: 7 }, { delayMs: 5000, debounce: "user-7" });

const squares = client.worker("squares", "math", (job) => Number(job.data) ** 2, { resultTtlSeconds: 3600 });
const squaring = squares.run();
const pushed = await client.push("squares", 12, { spread: true });
console.log(`square: ${await client.result(pushed, "math")}`);

assert.equal(await client.result(pushed, "math"), 144);
squares.stop();
await squaring;

const cart = await client.kv.put("shop", "cart", { items: 1 }, { ttlSeconds: 3600 });
const update = await client.kv.put("shop", "cart", { items: 2 }, { ttlSeconds: 3600, expect: cart.version });
console.log(`applied: ${update.applied}`);
console.log(`revenue: ${(await client.kv.get("shop", "revenue"))?.value}`);

const lock = await client.locks.acquire("report", { ttlSeconds: 60, renew: true });
if (lock) {
  try {
    await client.kv.put("shop", "report", "done", { forever: true, guard: lock });
  } finally {
    await lock.release();
  }
}

assert.ok(lock);

await client.timers.schedule("reminders", "order-17", { order: 17 }, { delayMs: 3_600_000 });
await client.timers.schedule("reports", "weekly", {}, { cron: "0 9 * * MON", timezone: "Europe/Rome" });
await client.timers.cancel("reports", "weekly");

for await (const letter of client.deadLetters.iterate("payments", { group: "cards" })) {
  console.log(`${letter.transactionId}: ${letter.errorMessage}`);
}
await client.deadLetters.replayAll("payments", { group: "cards", failedGroupOnly: true });

await client.request("POST", "/api/v1/pause", { body: { queue: "payments" }, idempotent: true });

await client.request("POST", "/api/v1/resume", { body: { queue: "payments" }, idempotent: true });
await client.close();

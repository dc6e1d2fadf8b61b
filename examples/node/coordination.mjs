// Uses compare-and-set, a lock and a timer. See docs/kv-locks-timers.md.

import { Client } from "queen-client";

const client = Client.fromEnv();
const REMINDERS = "example-reminders";

/** @param {import("queen-client").Job<{ order: number }>} job */
function remind(job) {
  console.log(`reminder for order ${job.data.order}`);
  worker.stop();
}

await client.request("DELETE", `/api/v1/resources/queues/${REMINDERS}`);
await client.configure(REMINDERS, { preset: "recommended" });

const { version } = await client.kv.put("example", "cart", { items: 1 }, { ttlSeconds: 3600 });
await client.kv.put("example", "cart", { items: 2 }, { ttlSeconds: 3600, expect: version });
const { applied } = await client.kv.put("example", "cart", { items: 3 }, { ttlSeconds: 3600, expect: version });
if (!applied) console.log("the cart has changed");

const lock = await client.locks.acquire("example-report", { ttlSeconds: 30, renew: true });
if (lock) {
  try {
    await client.kv.put("example", "report", "done", { ttlSeconds: 3600, guard: lock });
    console.log("guarded write: committed");
  } finally {
    await lock.release();
  }
}

await client.timers.schedule(REMINDERS, "order-17", { order: 17 }, { delayMs: 200 });
await client.timers.schedule(REMINDERS, "order-18", { order: 18 }, { delayMs: 3_600_000 });
await client.timers.cancel(REMINDERS, "order-18");

const worker = client.worker(REMINDERS, "mailer", remind);
await worker.run();
await client.close();

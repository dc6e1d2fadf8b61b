// Uses compare-and-set, a lock and a timer. See docs/kv-locks-timers.md.

import { consume, request } from "./queen.mjs";

const queue = "example-reminders";
await request("DELETE", `resources/queues/${queue}`);
await request("POST", "configure", { queue, options: { preset: "recommended" } });

const { version } = await request("PUT", "kv/example/cart", { value: { items: 1 }, ttlSeconds: 3600 });
for (const items of [2, 3]) {
  const result = await request("PUT", "kv/example/cart", { value: { items }, ttlSeconds: 3600, expect: version });
  console.log(`set items to ${items}: ${result.applied ? "applied" : "conflict"}`);
}

const name = "example-report";
const [lock] = (await request("POST", "locks", [{ op: "acquire", name, ttlSeconds: 30 }])).results;
if (lock.acquired) {
  const write = { op: "put", ns: "example", key: "report", value: "done", ttlSeconds: 3600 };
  const result = await request("POST", "transaction", { kv: [lock.guard, write] });
  console.log(`guarded write: ${result.success ? "committed" : "lock lost"}`);
  await request("POST", "locks", [{ op: "release", name, token: lock.token }]);
}

const payload = Buffer.from(JSON.stringify({ order: 17 })).toString("base64");
await request("POST", "timers", [{ op: "schedule", queue, timerKey: "order-17", txn: "remind-17", delayMs: 200, payload }]);
await consume(queue, "mailer", async (message) => console.log(`reminder for order ${message.data.order}`));

// Calls each tenant's API at a limited rate, and backs off one tenant after a 429. See docs/limits.md.

import { delivery, pop, push, request } from "./queen.mjs";

const QUEUE = "example-calls";

await request("DELETE", `resources/queues/${QUEUE}`);
await request("POST", "configure", { queue: QUEUE, options: { preset: "recommended" } });
await request("PUT", `limits/${QUEUE}`, {
  perKey: { separator: "/", ratePerSecond: 5, maxInFlight: 1 },
  keys: { acme: { priority: 1 } },
});

const partitions = ["globex/order-1", "acme/order-7", "acme/order-8"];
await push(partitions.map((partition) => ({ queue: QUEUE, partition, transactionId: partition, payload: {} })));

let isThrottled = true;
for (let done = 0; done < partitions.length; ) {
  for (const message of await pop(QUEUE, "callers", 1)) {
    // In place of a call to the tenant's API, whose first response is 429 with Retry-After: 2.
    const [status, retryAfter] = isThrottled ? [429, 2] : [200, 0];
    isThrottled = false;
    const outcome = status === 429 ? { status: "retry", delayMs: retryAfter * 1000, delayKey: true } : { status: "completed" };
    await request("POST", "ack", { ...delivery(message), ...outcome });
    console.log(`${message.partition.split("/")[0]}: ${status}`);
    if (status === 200) done += 1;
  }
}

const demand = await request("GET", `resources/queues/${QUEUE}/demand?consumerGroup=callers`);
console.log(`workers needed: ${demand.deliverablePartitions}`);

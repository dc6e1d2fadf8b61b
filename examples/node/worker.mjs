// Pushes three orders and consumes them with a worker. See docs/workers.md.

import { randomUUID } from "node:crypto";
import { consume, push, request } from "./queen.mjs";

const queue = "example-orders";

await request("POST", "configure", { queue, options: { preset: "recommended" } });
const run = randomUUID(); // A repeated transactionId would be dropped as a duplicate.
await push([1, 2, 3].map((id) => ({ queue, partition: "customer-42", transactionId: `order-${run}-${id}`, payload: { id } })));

// A service would loop until it is stopped.
for (let handled = 0; handled < 3; ) {
  handled += await consume(queue, "billing", async (message) => {
    console.log(`${message.partition}: order ${message.data.id}`);
  });
}

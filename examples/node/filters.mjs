// Reviews only the large refunds of a queue of payments. See docs/filters.md.

import { delivery, pop, push, request } from "./queen.mjs";

const QUEUE = "example-payments";

await request("DELETE", `resources/queues/${QUEUE}`);
await request("POST", "configure", { queue: QUEUE, options: { preset: "recommended" } });
await request("POST", "consumer-groups/review/subscription", {
  queue: QUEUE,
  where: "data.kind = 'refund' and data.amount >= 100",
});

const payments = [
  { kind: "charge", amount: 500 },
  { kind: "refund", amount: 120 },
  { kind: "refund", amount: 15 },
  { kind: "refund", amount: 300 },
];
await push(payments.map((payload, n) => ({ queue: QUEUE, partition: "shop-1", transactionId: `payment-${n}`, payload })));

const depth = await request("GET", `resources/queues/${QUEUE}/depth?group=review`);
console.log(`pending: ${depth.pending}`);

for (const message of await pop(QUEUE, "review")) {
  console.log(`${message.transactionId}: ${message.data.amount}`);
  await request("POST", "ack", { ...delivery(message), status: "completed" });
}

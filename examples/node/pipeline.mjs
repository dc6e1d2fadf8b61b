// Turns each order into exactly one invoice and keeps a total. See docs/transactions.md.

import { delivery, pop, push, request } from "./queen.mjs";

const [orders, invoices] = ["example-sales", "example-invoices"];

/** @param {import("./queen.mjs").Message} order */
function invoice(order) {
  const { partition, data: { amount } } = order;
  const transactionId = `invoice-${order.transactionId}`;
  return {
    operations: [
      { type: "ack", ...delivery(order) },
      { type: "push", items: [{ queue: invoices, partition, transactionId, payload: { amount } }] },
    ],
    kv: [{ op: "incr", ns: "example", key: "revenue", delta: amount, forever: true }],
  };
}

for (const queue of [orders, invoices]) {
  await request("DELETE", `resources/queues/${queue}`);
  await request("POST", "configure", { queue, options: { preset: "recommended" } });
}
await request("DELETE", "kv/example/revenue");
await push(
  [1, 2, 3].map((n) => ({ queue: orders, partition: "customer-42", transactionId: `order-${n}`, payload: { amount: 10 * n } })),
);

let [order] = await pop(orders, "invoicing", 1);
const first = order;
while (order) {
  const path = `transaction/pop/${orders}?consumerGroup=invoicing&batch=1`;
  const { result, next } = await request("POST", path, invoice(order));
  if (!result.success) throw new Error(result.error);
  order = next?.messages[0];
}

// A client that lost the response sends the transaction again.
const repeated = await request("POST", "transaction", invoice(first));
console.log(`repeated transaction: ${repeated.success ? "committed" : "rolled back"}`);

for (const message of await pop(invoices, "mailer")) console.log(`${message.transactionId}: ${message.data.amount}`);
console.log(`revenue: ${(await request("GET", "kv/example/revenue")).value}`);

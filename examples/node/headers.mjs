// Routes events by a header, and carries a trace context to the next queue. See docs/headers.md.

import { delivery, pop, push, request } from "./queen.mjs";

const [EVENTS, REFUNDS] = ["example-events", "example-refunds"];

for (const queue of [EVENTS, REFUNDS]) {
  await request("DELETE", `resources/queues/${queue}`);
  await request("POST", "configure", { queue, options: { preset: "recommended" } });
}

const traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
await push([
  { queue: EVENTS, transactionId: "event-1", payload: { order: 1 }, headers: { type: "payment" } },
  { queue: EVENTS, transactionId: "event-2", payload: { order: 2 }, headers: { type: "refund", traceparent } },
]);

for (const message of await pop(EVENTS, "router")) {
  const { transactionId, data, headers } = message;
  const ack = { type: "ack", ...delivery(message), status: "completed" };
  const forward = { type: "push", items: [{ queue: REFUNDS, transactionId, payload: data, headers }] };
  const operations = headers?.type === "refund" ? [ack, forward] : [ack];
  const result = await request("POST", "transaction", { operations });
  if (!result.success) throw new Error(result.error);
  console.log(`${transactionId}: ${headers?.type}`);
}

for (const { data, headers } of await pop(REFUNDS, "refunds")) {
  console.log(`refund of order ${data.order}, trace ${headers?.traceparent.split("-")[1]}`);
}

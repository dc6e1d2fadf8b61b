// Retries a failing message with backoff, then replays its dead letter. See docs/retries.md.

import { consume, push, request } from "./queen.mjs";

const queue = "example-payments";

await request("DELETE", `resources/queues/${queue}`);
await request("POST", "configure", { queue, options: { preset: "recommended", retryLimit: 2, retryDelay: 100 } });
await push([
  { queue, transactionId: "payment-1", payload: { card: "expired" } },
  { queue, transactionId: "payment-2", payload: { card: "valid" } },
]);

/** @param {import("./queen.mjs").Message} message */
async function charge(message) {
  console.log(`${message.transactionId}: attempt ${message.deliveryAttempt}`);
  if (message.data.card === "expired") throw new Error("card declined");
}

for (let handled = 0; handled < 4; ) handled += await consume(queue, "billing", charge, 1);

for (const letter of (await request("GET", `dlq?queue=${queue}`)).messages) {
  console.log(`dead letter ${letter.transactionId}: ${letter.errorMessage}`);
}

await request("POST", `dlq/replay?queue=${queue}`);
await consume(queue, "billing", async (message) => console.log(`replayed: ${message.data.card} card`));

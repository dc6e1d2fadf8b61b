// Registers a recurring timer twice, as a service does at each start, and handles three occurrences. See docs/recurring-timers.md.

import { delivery, pop, request } from "./queen.mjs";

const QUEUE = "example-reports";

await request("DELETE", `timers/${QUEUE}/sales`);
await request("DELETE", `resources/queues/${QUEUE}`);
await request("POST", "configure", { queue: QUEUE, options: { preset: "recommended" } });

const timer = {
  op: "schedule",
  queue: QUEUE,
  timerKey: "sales",
  cron: "* * * * * *", // Every second. "0 9 * * MON" is 09:00 on Mondays.
  timezone: "Europe/Rome",
  payload: { report: "sales" },
};
for (const start of [1, 2]) {
  const { results } = await request("POST", "timers", [timer]);
  console.log(`start ${start}: ${results[0].status}`);
}

const occurrences = new Set();
while (occurrences.size < 3) {
  for (const message of await pop(QUEUE, "reporters", 1)) {
    const scheduledFor = message.transactionId.split("@").at(-1);
    occurrences.add(scheduledFor);
    console.log(`${message.data.report} report ${occurrences.size}`);
    await request("POST", "ack", { ...delivery(message), status: "completed" });
  }
}

const { status } = await request("DELETE", `timers/${QUEUE}/sales`);
console.log(status);

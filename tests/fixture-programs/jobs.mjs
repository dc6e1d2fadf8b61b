// Writes the jobs of a fixture with a released TypeScript library. Its argument is the queue.

import process from "node:process";
import { Client, defineJob } from "queen-client";

const LIFETIME_MS = 2_000_000_000_000;

const ship = { name: "ship", queue: process.argv[2], key: () => "acme" };
const bill = { ...ship, name: "bill", partition: (it) => String(it.order) };
const debounce = { name: (it) => `order/${it.order}`, delayMs: LIFETIME_MS, maxWaitMs: LIFETIME_MS };

const client = Client.fromEnv();
for (const settings of [bill, ship]) {
  const kind = defineJob(settings);
  await client.enqueue(kind, { order: 7 }, { id: `${kind.name}-waiting` });
  await client.enqueue(kind, { order: 8 }, { id: `${kind.name}-delayed`, delayMs: LIFETIME_MS });
  await client.enqueue(defineJob({ ...settings, debounce }), { order: 9 }, { id: `${kind.name}-debounced` });
  await client.schedule(kind, { order: 10 }, { name: `${kind.name}-yearly`, cron: "0 0 1 1 *" });
}
await client.close();

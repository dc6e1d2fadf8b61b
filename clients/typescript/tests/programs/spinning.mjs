// Blocks the event loop for good, in a kind that has a time limit. The worker and its other kind have none.

import { Client, defineJob } from "queen-client";

const { url, queue } = JSON.parse(process.argv[2]);
const limited = defineJob({ name: "limited", queue, group: "g", timeLimitMs: 100 }).handle(() => {
  console.log("started");
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
});
const unlimited = defineJob({ name: "unlimited", queue, group: "g" }).handle(() => {});
await new Client(url).workerFor([limited, unlimited], { leaseSeconds: 2 }).run();

// Serves a queue. A handler prints its start, and returns when standard input has ended.

import { once } from "node:events";
import { Client } from "queen-client";

const { url, queue } = JSON.parse(process.argv[2]);
const client = new Client(url);
process.on("SIGTERM", () => console.log("signal"));

async function handle(job) {
  console.log(`process ${process.pid} starts ${job.data}`);
  await once(process.stdin.resume(), "end");
  client.push(`${queue}-out`, job.data);
}

await client.worker(queue, "g", handle, { prefetch: 2, leaseSeconds: 300 }).serve();
// Whatever `serve` has not waited for is lost.
process.exit(0);

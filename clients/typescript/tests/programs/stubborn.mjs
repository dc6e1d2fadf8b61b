// Serves a queue with a handler that sends SIGTERM to its process, and never ends.

import { Client } from "queen-client";

const { url, queue } = JSON.parse(process.argv[2]);

function handle() {
  process.kill(process.pid, "SIGTERM");
  return new Promise(() => setInterval(() => {}, 1000));
}

await new Client(url).worker(queue, "g", handle, { stopTimeoutMs: 0 }).serve();
console.log("served");

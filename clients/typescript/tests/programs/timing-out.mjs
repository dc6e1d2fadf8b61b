// Prints how many MiB stay on the heap after pushes have timed out behind a request that hangs.

import { setImmediate } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Client } from "queen-client";

setFlagsFromString("--expose-gc");
const heap = () => (runInNewContext("gc")(), process.memoryUsage().heapUsed);
const client = new Client(JSON.parse(process.argv[2]).url);
const before = heap();
await Promise.allSettled(Array.from({ length: 600 }, () => client.push("q", "x".repeat(50_000), { signal: AbortSignal.timeout(50) })));
await setImmediate();
console.log(String((heap() - before) >> 20));
process.exit(0);

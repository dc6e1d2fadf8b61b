// The worker of the example's import. It prints each call of its library, and one document kills it.

import { writeSync } from "node:fs";
import { Client } from "queen-client";

const { url, imports, leaseSeconds, malformed, crashing } = JSON.parse(process.argv[2]);
const { importHandlers } = await import(imports);
const print = async (...fields) => void writeSync(1, `${JSON.stringify(fields)}\n`);

const library = {
  async parse({ archive, name }) {
    if (name === crashing) process.kill(process.pid, "SIGKILL");
    await print("parsed", archive, name);
    return !malformed.includes(name);
  },
  markFailed: ({ archive, name }, error) => print("failed", archive, name, error),
  summarize: ({ archive }, outcome) => print("summary", archive, outcome),
};
await new Client(url).workerFor(importHandlers(library), { concurrency: 32, leaseSeconds }).serve();

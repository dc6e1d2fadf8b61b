// Rule W15: leases outlast handlers that block the event loop or libuv's thread pool.

import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, it } from "node:test";
import { direct, fill, start } from "./host.mjs";
import { leaseSeconds, limits, OVER_LEASE_MS, range, stored, url } from "./support.mjs";

async function runsEachOnce(t, input) {
  const test = direct(t);
  await fill(test, input.jobs);
  const { code, lines, stderr } = await start(t, "blocking", { queue: test.queue, leaseSeconds, ...input }).ended;
  assert.deepEqual(lines.sort(), range(input.jobs).map((n) => `${n}#1`).sort());
  assert.deepEqual([code, stderr], [0, ""]);
  assert.deepEqual(await stored(test.queue, "g"), []);
}

function fullPool(t) {
  const directory = mkdtempSync(join(tmpdir(), "queen-fifo-"));
  t.after(() => rmSync(directory, { recursive: true }));
  return { url: url.replace("127.0.0.1", "localhost"), fifo: join(directory, "fifo") };
}

describe("each job runs once", limits, () => {
  it("if sixteen synchronous jobs together outlast the lease", (t) => runsEachOnce(t, { jobs: 16, ms: OVER_LEASE_MS / 16, blocksLoop: true }));

  it("if the thread pool is full, and the host is localhost", (t) => runsEachOnce(t, { jobs: 6, ms: OVER_LEASE_MS, ...fullPool(t) }));

  it("if the event loop is blocked as well", (t) => runsEachOnce(t, { jobs: 1, ms: OVER_LEASE_MS, blocksLoop: true, ...fullPool(t) }));
});

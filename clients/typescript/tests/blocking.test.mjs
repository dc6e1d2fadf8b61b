// Rule W15: leases outlast handlers that block the event loop or libuv's thread pool.

import assert from "node:assert/strict";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, request } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, it } from "node:test";
import { direct, fill, start, work } from "./host.mjs";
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

it("starts a spare only after the ack before it is written, also if that ack does not pop", limits, async (t) => {
  // The first poll gets more spares than it has asked for, and each request needs a new connection.
  let isFirst = true;
  const proxy = createServer((incoming, outgoing) => {
    const isEnlarged = isFirst && incoming.url.includes("/pop/");
    isFirst &&= !isEnlarged;
    const path = isEnlarged ? incoming.url.replace("partitions=1&batch=1", "partitions=6&batch=6") : incoming.url;
    const forwarded = request(url + path, { method: incoming.method, headers: incoming.headers }, (response) => {
      response.pipe(outgoing.writeHead(response.statusCode, { ...response.headers, connection: "close" }));
    });
    incoming.pipe(forwarded.on("error", (error) => outgoing.destroy(error)));
  });
  await once(proxy.listen(0, "127.0.0.1"), "listening");
  t.after(() => proxy.close());
  const [origin, events] = [`http://127.0.0.1:${proxy.address().port}`, []];
  const note = ({ request }) => void (request.origin === origin && request.path.includes("/ack/") && events.push("ack"));
  subscribe("undici:client:sendHeaders", note);
  t.after(() => unsubscribe("undici:client:sendHeaders", note));
  const test = direct(t, { urls: origin });
  await fill({ ...direct(t), queue: test.queue }, 6);
  await work(test, 2, () => void events.push("start"));
  assert.deepEqual(events.slice(0, 3), ["start", "ack", "start"]);
});

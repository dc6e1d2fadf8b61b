// What the tests share. They run against the node at QUEEN_URL, and inject faults by wrapping `fetch`.

import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "queen-client";

export const url = process.env.QUEEN_URL;
if (!url) throw new Error("set QUEEN_URL to the URL of a node that the tests may write to");

export const limits = { concurrency: true, timeout: 120_000 };

/** For tests that wait for a renewal. Its timeout is a fifth of the lease, which must be enough on a busy host. */
export const leaseSeconds = 15;
export const OVER_LEASE_MS = leaseSeconds * 1000 + 2000;

/**
 * A client, a fresh queue name, and the client's requests and log lines.
 * `intercept(request)` returns a response, or nothing to forward the request. `request.forward()` reaches the node.
 */
export function setup(t, { intercept, urls = url, ...options } = {}) {
  const [requests, logs, queue] = [[], [], `q-${crypto.randomUUID()}`];
  const client = new Client(urls, {
    logger: { warn: (line) => logs.push(line) },
    attemptTimeoutMs: 60_000,
    async fetch(target, init) {
      const { hostname, pathname, search, searchParams } = new URL(target);
      const request = {
        host: hostname,
        path: pathname.replace("/api/v1/", ""),
        query: Object.fromEntries(searchParams),
        text: init.body,
        body: init.body && JSON.parse(init.body),
        token: init.headers.authorization,
        signal: init.signal,
        at: performance.now(),
        forward: () => fetch(url + pathname + search, init),
      };
      requests.push(request);
      return (await intercept?.(request, requests.length)) ?? request.forward();
    },
    ...options,
  });
  t.after(() => client.close());
  const to = (prefix) => requests.filter((request) => request.path.startsWith(prefix));
  return { client, queue, requests, logs, to };
}

export function refuse(status, body = { error: "refused" }, headers = {}) {
  return Response.json(body, { status, headers });
}

/** Lets the node carry out a request, and loses the response. */
export async function lose(request) {
  await (await request.forward()).text();
  throw new TypeError("fetch failed", { cause: new Error("other side closed") });
}

/** Loses the response to the first request whose path matches. */
export function loseFirst(pattern) {
  let isDone = false;
  return (request) => {
    if (isDone || !pattern.test(request.path)) return undefined;
    isDone = true;
    return lose(request);
  };
}

export function gate() {
  let open;
  const opened = new Promise((resolve) => (open = resolve));
  return { open, opened };
}

export async function until(condition) {
  for (const end = Date.now() + 100_000; !(await condition()); await sleep(10)) {
    if (Date.now() > end) throw new Error(`still false: ${condition}`);
  }
}

/** The messages that a group has not consumed. */
export async function stored(queue, consumerGroup = crypto.randomUUID()) {
  const query = { consumerGroup, subscriptionMode: "all", batch: 10_000, perPartition: 10_000, partitions: 64 };
  return (await new Client(url).request("GET", `/api/v1/pop/queue/${queue}`, { query }))?.messages ?? [];
}

export async function payloads(queue) {
  return (await stored(queue)).map((message) => message.data);
}

export const range = (length) => Array.from({ length }, (_, n) => n);

// Data for the pages, made over the API, with what they have to show.

import { createHmac } from "node:crypto";
import { readFileSync } from "node:fs";

import { url } from "./browser.mjs";

/** A call to the node; a status that is not expected ends the test. */
export async function api(method, path, body, { at = url, token, status = [200, 201, 204] } = {}) {
  const headers = { "content-type": "application/json", ...(token && { authorization: `Bearer ${token}` }) };
  const answer = await fetch(`${at}/${path}`, {
    method,
    headers,
    body: body === undefined ? undefined : JSON.stringify(body),
  });
  const text = await answer.text();
  if (![status].flat().includes(answer.status)) throw new Error(`${method} ${path}: ${answer.status} ${text}`);
  return text ? JSON.parse(text) : undefined;
}

/** A token with these claims, for a node that has the tests' secret. */
export function signed(claims) {
  const part = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
  const body = `${part({ alg: "HS256", typ: "JWT" })}.${part({ sub: "somebody", exp: 4_000_000_000, ...claims })}`;
  return `${body}.${createHmac("sha256", process.env.QUEEN_SECRET).update(body).digest("base64url")}`;
}

export const push = (items, options) => api("POST", "api/v1/push", { items }, options);

const name = encodeURIComponent;

/** Takes messages of a queue for a group. */
export const pop = (queue, group, parameters = {}) =>
  api(
    "GET",
    `api/v1/pop/queue/${name(queue)}?${new URLSearchParams({ consumerGroup: group, subscriptionMode: "all", ...parameters })}`,
  );

/** Takes the next message of a partition for an hour, as a worker with a name. */
export async function take(worker, queue, group, partition) {
  const parameters = new URLSearchParams({ consumerGroup: group, subscriptionMode: "all", batch: 1, leaseSeconds: 3600 });
  const address = `${url}/api/v1/pop/queue/${name(queue)}/partition/${name(partition)}?${parameters}`;
  const answer = await fetch(address, { headers: { "x-queen-consumer": worker } });
  return answer.status === 204 ? undefined : (await answer.json()).messages[0];
}

/** Settles one message. */
export const ack = (group, { transactionId, partitionId, leaseId }, status, error) =>
  api("POST", "api/v1/ack", { consumerGroup: group, transactionId, partitionId, leaseId, status, error });

/** Reports the progress of a leased message. */
export async function progress(queue, consumerGroup, { partition, offset, leaseId }, value) {
  const done = await api("POST", "api/v1/transaction", { job: { queue, partition, consumerGroup, offset, leaseId, progress: value } });
  if (!done.success) throw new Error(JSON.stringify(done));
}

/** Notes something about a message. */
export const trace = (note) => api("POST", "api/v1/traces", note);

/**
 * The departures of a month, a partition for each aircraft, read by two groups: `boards` has read all, `billing` lags where the
 * number of the aircraft says so. Answers how much of it waits.
 */
export async function flights() {
  const lines = readFileSync(process.env.QUEEN_FLIGHTS, "utf8")
    .trim()
    .split("\n")
    .map((line) => JSON.parse(line));
  const items = lines.map((flight, at) => ({
    queue: "flights",
    partition: flight.tailnum,
    transactionId: `departure-${at}`,
    payload: flight,
  }));
  for (let at = 0; at < items.length; at += 3000) await push(items.slice(at, at + 3000));
  const lengths = new Map();
  for (const { partition } of items) lengths.set(partition, (lengths.get(partition) ?? 0) + 1);
  let waiting = 0;
  const positions = [...lengths].flatMap(([partition, length], at) => {
    const left = at % 11 === 0 ? length : at % 4 === 0 ? Math.ceil(length / 5) : 0;
    waiting += left;
    const place = { queue: "flights", partition, subscriptionMode: "all" };
    return [
      { ...place, consumerGroup: "boards", offset: length },
      { ...place, consumerGroup: "billing", offset: length - left },
    ];
  });
  const done = await api("POST", "api/v1/transaction", { positions });
  if (!done.success) throw new Error(JSON.stringify(done));
  return { messages: items.length, partitions: lengths.size, waiting };
}

/** A shop: few of everything, and one of each thing that needs attention. */
export async function shop() {
  const order = (customer, number) => ({
    queue: "shop.orders",
    partition: `customer-${customer}`,
    transactionId: `order-${number}`,
    payload: { order: number, total: 120.5, lines: ["tea", "honey"] },
  });
  await push([order(1, 1), order(1, 2), order(1, 3), order(2, 4), order(2, 5), order(3, 6)]);
  const lease = async (partition, batch) => {
    const path = `api/v1/pop/queue/shop.orders/partition/${partition}?consumerGroup=packing&subscriptionMode=all&leaseSeconds=3600&batch=${batch}`;
    return (await api("GET", path)).messages;
  };
  const [refused] = await lease("customer-1", 1);
  await ack("packing", refused, "dlq", "card refused: the bank does not answer");
  await lease("customer-2", 2);
  await push([1, 2, 3].map((number) => ({ queue: "audit", payload: { login: number } })));
  for (const [key, value] of [
    ["tea", { left: 12 }],
    ["honey", { left: 3 }],
    ["honey/dark", null],
  ]) {
    await api("PUT", `api/v1/kv/stock/${name(key)}`, { value, forever: true });
  }
  await timer("reminders", "order-1", "remind-1", { order: 1 });
  await timer("reminders", "order-2", "remind-2", { order: 2 });
}

/** Sets a timer that is due in an hour. */
export const timer = (queue, timerKey, txn, payload) =>
  api("POST", "api/v1/timers", [
    {
      op: "schedule",
      queue,
      timerKey,
      txn,
      delayMs: 3_600_000,
      payload: Buffer.from(JSON.stringify(payload)).toString("base64"),
    },
  ]);

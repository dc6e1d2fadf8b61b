// Turns the arguments of a push or a timer into a request's item, through the application's middleware and encoder.

import { randomUUID } from "node:crypto";
import { describe, InvalidError } from "./errors.js";
import { integer, json, messageHeaders, type MessageHeaders, type PushOptions, text } from "./input.js";
import type { Job } from "./job.js";
import { checkOptions } from "./known-options.js";
import type { Settings } from "./options.js";
import { redacted, revealsValue } from "./redaction.js";
import { inProducerSpan, isTraced } from "./tracing.js";

const SPREAD_PARTITIONS = 1024;
const KEY_PARTITIONS = 64;
const HEADERS_FIELD = '"headers":';
const WRITE_OPTIONS = new Set(["partition", "transactionId", "headers", "spread", "key", "partitions"]);
const PUSH_OPTIONS = new Set([...WRITE_OPTIONS, "signal"]);

/** A message that is about to be pushed. Middleware may change it before it calls `next`. */
export interface OutgoingMessage {
  queue: string;
  data: unknown;
  /** For a job of a kind, it lacks the customer key, and is empty if the job is unordered. */
  partition: string;
  /** The customer key of a job of a kind. */
  key?: string;
  /** A job's kind is the header `kind`. */
  headers: MessageHeaders;
}

/** Code around each push and each handler. Both functions must call `next`, and wait for it. */
export interface Middleware {
  /** For a job's push, `next` only adds the message to the job. A partition keeps the order of the calls of `next`. */
  push?(message: OutgoingMessage, next: () => Promise<unknown>): unknown;
  /** What it returns or throws counts as the handler's. */
  handle?(job: Job, next: () => Promise<unknown>): unknown;
}

/** An item of a push or an enqueue. */
export interface Item {
  queue: string;
  transactionId: string;
  /** The items that share it keep their order. */
  orderKey: string;
  json: string;
}

export interface MessageItem extends Item {
  partition: string;
  hasGeneratedId: boolean;
  hasHeaders: boolean;
}

/** Calls `add` with the item, inside the middleware. Without middleware it does so at once. With `isSent`, `add` resolves when it is durable. @internal */
export function pushing<T>(
  settings: Settings,
  queue: string,
  data: unknown,
  options: PushOptions,
  add: (item: MessageItem, fieldsWithoutId: string) => T,
  isSent = false,
): T | Promise<Awaited<T>> {
  checkOptions("push", options, isSent ? PUSH_OPTIONS : WRITE_OPTIONS);
  const transactionId = options.transactionId === undefined ? randomUUID() : text("transactionId", options.transactionId);
  const message = { queue, data, partition: partitionOf(options, transactionId), headers: options.headers! };
  const encodeAndAdd = () => {
    const fields = messageFields(settings, message, settings.tracing);
    const encoded = `{"transactionId":${JSON.stringify(transactionId)},${fields}}`;
    const hasGeneratedId = options.transactionId === undefined;
    const hasHeaders = fields.startsWith(HEADERS_FIELD);
    const orderKey = `${message.queue.length}:${message.queue}${message.partition}`;
    return add({ queue: message.queue, partition: message.partition, transactionId, orderKey, hasGeneratedId, hasHeaders, json: encoded }, fields);
  };
  if (!isSent || !isTraced(settings.tracing)) return around(settings, message, encodeAndAdd);
  return around(settings, message, () => inProducerSpan({ ...message, transactionId }, encodeAndAdd) as T);
}

/** @internal */
export function around<T>(settings: Settings, message: OutgoingMessage, send: () => T): T | Promise<Awaited<T>> {
  if (settings.pushMiddleware.length === 0) return send();
  message.headers = { ...messageHeaders(message.headers, false) };
  let sent: Promise<Awaited<T>> | undefined;
  const step = async (index: number): Promise<unknown> => {
    const middleware = settings.pushMiddleware[index];
    if (middleware) return middleware.push!(message, () => step(index + 1));
    return (sent = new Promise((resolve) => resolve(send() as Awaited<T>)));
  };
  // Middleware cannot make a message that was not stored look stored.
  return step(0).then(() => sent ?? Promise.reject(new InvalidError("a middleware did not call next, so nothing was pushed")));
}

/** The fields that a push and a timer share, without braces. Any headers come first. @internal */
export function messageFields(settings: Settings, message: OutgoingMessage, tracing: boolean): string {
  const [queue, partition] = [text("queue", message.queue), text("partition", message.partition)];
  const headers = messageHeaders(message.headers, tracing);
  const optional = headers && Object.keys(headers).length > 0 ? `${HEADERS_FIELD}${JSON.stringify(headers)},` : "";
  return `${optional}"queue":${JSON.stringify(queue)},"partition":${JSON.stringify(partition)},"payload":${encodePayload(settings, message.data)}`;
}

/** @internal */
export function encodePayload({ encode }: Settings, data: unknown): string {
  if (!encode) return json("payload", data);
  let encoded: string | undefined;
  try {
    encoded = encode(data);
    JSON.parse(text("result", encoded));
    return encoded;
  } catch (cause) {
    const reason = redacted(describe(cause), [data, encoded]);
    throw new InvalidError(`the encode option did not return JSON text: ${reason}`, { cause: revealsValue(cause, [data, encoded]) ? undefined : cause });
  }
}

/** @internal */
export function partitionOf({ partition, spread, key, partitions }: PushOptions, identity: string): string {
  if (!spread && (key !== undefined || partitions !== undefined)) {
    throw new InvalidError('the options "key" and "partitions" need spread: true; for jobs in order, use the partition "KEY/NAME"');
  }
  if (!spread) return partition === undefined ? "Default" : partition;
  if (partition !== undefined) throw new InvalidError("give either partition or spread");
  if (key !== undefined && text("key", key).includes("/")) {
    throw new InvalidError(`invalid key ${JSON.stringify(key)}: it cannot contain "/", which ends a key`);
  }
  const name = spreadPartition(identity, key, partitions);
  return key === undefined ? name : `${key}/${name}`;
}

/** The name within the key. It uses FNV-1a, as the other libraries do, so that every push of an ID reaches the partition that deduplicates it. @internal */
export function spreadPartition(identity: string, key: string | undefined, partitions?: number): string {
  const count = integer("partitions", partitions ?? (key === undefined ? SPREAD_PARTITIONS : KEY_PARTITIONS), 1);
  let state = 0x811c9dc5;
  for (const byte of Buffer.from(identity)) state = Math.imul(state ^ byte, 0x01000193);
  return `spread-${((state ^ (state >>> 16)) >>> 0) % count}`;
}

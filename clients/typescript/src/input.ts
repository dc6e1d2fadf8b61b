// Validates and encodes arguments, so that a bad one fails its own call before anything is sent.

import { types } from "node:util";
import { describe, InvalidError } from "./errors.js";
import { stringifyExact } from "./exact-json.js";
import { withTraceContext } from "./tracing.js";

export const GENERATOR = "the body of a generator does not run when it is called, so use a plain or an async function";

export type MessageHeaders = Record<string, string>;
export type Query = Record<string, string | number | boolean | Date | undefined>;

export interface PushOptions {
  /** Messages of one partition are delivered in order. Default: `Default`. */
  partition?: string;
  /** The partition stores one message for each ID within the queue's `dedupWindowSeconds`. Default: a random UUID. */
  transactionId?: string;
  headers?: MessageHeaders;
  /** Instead of `partition`: chooses one of many partitions, for a job that needs no order. */
  spread?: boolean;
  /** With `spread`: the customer whose partitions are used, so that limits and fairness apply. */
  key?: string;
  /** With `spread`: the number of partitions. Default: 64 with `key`, and otherwise 1,024. */
  partitions?: number;
  /** Withdraws the message of `client.push`, unless it has been sent. */
  signal?: AbortSignal;
}

export function text(name: string, value: unknown): string {
  if (typeof value === "string" && value !== "" && value.isWellFormed()) return value;
  const shown = typeof value === "string" ? JSON.stringify(value) : `of type ${typeof value}`;
  throw new InvalidError(`invalid ${name} ${shown}: use a non-empty, well-formed string`);
}

export function integer(name: string, value: number, min: number, max = Number.MAX_SAFE_INTEGER): number {
  if (Number.isInteger(value) && value >= min && value <= max) return value;
  throw new InvalidError(`invalid ${name} ${value}: use an integer from ${min} to ${max}`);
}

export function checkHandler(handler: unknown, name = "handler"): void {
  if (typeof handler !== "function") throw new InvalidError(`invalid ${name}: use a function`);
  if (types.isGeneratorFunction(handler)) throw new InvalidError(`invalid ${name}: ${GENERATOR}`);
}

/** How a log line names a job. */
export function jobName({ transactionId, headers }: { transactionId: string; headers?: MessageHeaders }): string {
  return `message ${JSON.stringify(transactionId)}${kindNote(headers)}`;
}

/** Names the customer instead of a partition that the broker has chosen. */
export function placeNote({ partition, headers }: { partition: string; headers?: MessageHeaders }): string {
  const at = partition.lastIndexOf("/");
  if (headers?.kind === undefined || !partition.startsWith("spread-", at + 1)) return ` partition ${JSON.stringify(partition)},`;
  return at < 0 ? "" : ` customer ${JSON.stringify(partition.slice(0, at))},`;
}

export function kindNote(headers: MessageHeaders | undefined): string {
  return headers?.kind === undefined ? "" : ` (kind ${JSON.stringify(headers.kind)})`;
}

/** One percent-encoded segment of a path. */
export function segment(name: string, value: string): string {
  // `fetch` resolves these two, even if they are percent-encoded.
  if (value === "." || value === "..") throw new InvalidError(`invalid ${name} "${value}": it cannot be part of a URL`);
  return encodeURIComponent(text(name, value));
}

export function withQuery(path: string, query: Query): string {
  const pairs = Object.entries(query).flatMap(([name, value]) => {
    if (value === undefined) return [];
    const shown = value instanceof Date ? time(name, value) : String(value);
    return `${encodeURIComponent(name)}=${shown && encodeURIComponent(text(name, shown))}`;
  });
  return pairs.length === 0 ? path : `${path}${path.includes("?") ? "&" : "?"}${pairs.join("&")}`;
}

export function time(name: string, value: Date): string {
  if (value instanceof Date && !Number.isNaN(value.getTime())) return value.toISOString();
  throw new InvalidError(`invalid ${name} ${String(value)}: use a valid Date`);
}

export function json(name: string, value: unknown): string {
  let encoded: string | undefined;
  try {
    encoded = stringifyExact(value);
  } catch (cause) {
    throw new InvalidError(`${name} cannot be encoded as JSON: ${describe(cause)}`, { cause });
  }
  if (encoded === undefined) throw new InvalidError(`${name} cannot be encoded as JSON: its type is ${typeof value}`);
  return encoded;
}

/** Encodes an object that has `fields` and one more field with a value of the caller. */
export function objectWith(fields: object, name: string, value: unknown): string {
  return `${json("an option", fields).slice(0, -1)},"${name}":${json(name, value)}}`;
}

/** The caller's headers and the current trace context. */
export function messageHeaders(headers: MessageHeaders | undefined, tracing: boolean): MessageHeaders | undefined {
  if (headers !== undefined && (typeof headers !== "object" || headers === null || Symbol.iterator in headers)) {
    throw new InvalidError("invalid headers: use a plain object with string values");
  }
  for (const [name, value] of headers ? Object.entries(headers) : []) {
    if (!/^(?!queen-)[a-z0-9._-]{1,64}$/.test(name)) {
      const rule = 'use 1 to 64 of a-z, 0-9, ".", "_" and "-", without the prefix "queen-"';
      throw new InvalidError(`invalid header name ${JSON.stringify(name)}: ${rule}`);
    }
    if (value !== "") text(`value of the header "${name}"`, value);
  }
  return tracing ? withTraceContext(headers) : headers;
}

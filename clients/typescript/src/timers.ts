// Messages that the broker pushes later.

import { randomUUID } from "node:crypto";
import type { Commits } from "./commits.js";
import { InvalidError } from "./errors.js";
import { integer, type PushOptions, text, time } from "./input.js";
import { timerName } from "./key-order.js";
import { checkOptions } from "./known-options.js";
import type { Settings } from "./options.js";
import { around, messageFields, partitionOf } from "./outgoing.js";
import type { Transport } from "./transport.js";

/** After a delay, at a time, or at each occurrence of a cron schedule. */
export type Schedule = { delayMs: number } | { at: Date } | { cron: string; timezone?: string };
export type TimerOptions = Schedule & Omit<PushOptions, "signal">;

/**
 * With `debounce`, the message replaces a pending one that has the same queue, partition and name.
 * With `maxWaitMs`, it is pushed at most that long after the first of those that it has replaced.
 */
export type LaterOptions = ({ delayMs: number; maxWaitMs?: number } | { at: Date }) & { debounce?: string } & Omit<PushOptions, "signal">;

type AnyOptions = PushOptions & { delayMs?: number; at?: Date; cron?: string; timezone?: string; debounce?: string; maxWaitMs?: number };

const ONCE = ["partition", "transactionId", "headers", "spread", "key", "partitions", "delayMs", "at"];
const LATER_OPTIONS = new Set([...ONCE, "debounce", "maxWaitMs"]);
/** @internal */
export const TIMER_OPTIONS = new Set([...ONCE, "cron", "timezone"]);

/** Calls `add` with the encoded timer, its key and its queue, inside the middleware. @internal */
export function pushingLater<T>(
  settings: Settings,
  queue: string,
  data: unknown,
  options: LaterOptions,
  add: (timer: string, key: string, queue: string) => T,
): T | Promise<Awaited<T>> {
  checkOptions("pushLater", options, LATER_OPTIONS);
  const { delayMs, at, debounce, maxWaitMs } = options as AnyOptions;
  const generated = randomUUID();
  const transactionId = options.transactionId ?? generated;
  if ((delayMs === undefined) === (at === undefined)) throw new InvalidError("give exactly one of delayMs and at");
  if (maxWaitMs !== undefined && (debounce === undefined || delayMs === undefined)) throw new InvalidError("maxWaitMs needs debounce and delayMs");
  const partition = partitionOf(options, debounce === undefined ? transactionId : text("debounce", debounce));
  // A token that is limited to some partitions needs a key of this form, without a further slash.
  const key = `${partition}/${debounce === undefined ? generated : `debounce:${debounce.replace(/[%/]/g, encodeURIComponent)}`}`;
  const placed = { ...options, transactionId, partition, spread: false, key: undefined, partitions: undefined };
  return scheduling(settings, queue, key, data, placed, (timer, target) => add(timer, key, target));
}

/** Calls `add` with the encoded timer and its queue, inside the middleware. @internal */
export function scheduling<T>(
  settings: Settings,
  queue: string,
  key: string,
  data: unknown,
  options: AnyOptions,
  add: (timer: string, queue: string) => T,
) {
  const { delayMs, maxWaitMs, at, cron, timezone, transactionId, headers } = options;
  if ([delayMs, at, cron].filter((value) => value !== undefined).length !== 1) {
    throw new InvalidError("a timer needs exactly one of delayMs, at and cron");
  }
  const isOnce = cron === undefined;
  if (isOnce && timezone !== undefined) throw new InvalidError("timezone needs cron: remove it");
  const fields = JSON.stringify({
    op: "schedule",
    timerKey: text("key", key),
    delayMs: delayMs === undefined ? undefined : integer("delayMs", Math.ceil(delayMs), 0),
    maxWaitMs: maxWaitMs === undefined ? undefined : integer("maxWaitMs", Math.ceil(maxWaitMs), Math.ceil(delayMs!)),
    deliverAt: at === undefined ? undefined : time("at", at),
    cron,
    timezone,
    txn: transactionId ?? (isOnce ? randomUUID() : undefined),
    payloadEncoding: "json",
  });
  const message = { queue, data, partition: partitionOf(options, transactionId ?? key), headers: headers! };
  // The occurrences of a schedule would all join one trace.
  const tracing = isOnce && settings.tracing;
  return around(settings, message, () => add(`${fields.slice(0, -1)},${messageFields(settings, message, tracing)}}`, message.queue));
}

export function cancellation(queue: string, key: string): string {
  return JSON.stringify({ op: "cancel", queue: text("queue", queue), timerKey: text("key", key) });
}

export interface Scheduled {
  /** When the timer fires next. */
  at: Date;
  /** Whether it replaced a pending timer with the same key. */
  replaced: boolean;
}

export class Timers {
  readonly #transport: Transport;
  readonly #commits: Commits;

  /** @internal */
  constructor(transport: Transport, commits: Commits) {
    this.#transport = transport;
    this.#commits = commits;
  }

  /** Sets the timer `key` of a queue, or replaces it. */
  async schedule(queue: string, key: string, data: unknown, options: TimerOptions): Promise<Scheduled> {
    const { settings } = this.#transport;
    checkOptions("timer", options, TIMER_OPTIONS);
    const send = (timer: string, target: string) => this.#commits.write<{ status: string; deliverAt: string }>("timers", timerName(target, key), timer);
    const result = await scheduling(settings, queue, key, data, options, send);
    return { at: new Date(result.deliverAt), replaced: result.status === "rescheduled" };
  }

  /** Resolves to false if no such timer was pending. It may have fired already. */
  async cancel(queue: string, key: string): Promise<boolean> {
    const operation = cancellation(queue, key);
    return (await this.#commits.write<{ status: string }>("timers", timerName(queue, key), operation)).status === "cancelled";
  }

  /** Fires a timer now, and resolves to the ID of its message, or to `null` if no such timer is pending. A recurring one keeps its schedule. */
  async run(queue: string, key: string): Promise<string | null> {
    const operation = JSON.stringify({ op: "run", queue: text("queue", queue), timerKey: text("key", key), txn: randomUUID() });
    const { status, txn } = await this.#commits.write<{ status: string; txn: string }>("timers", timerName(queue, key), operation);
    return status === "due" ? txn : null;
  }
}

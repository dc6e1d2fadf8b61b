// Messages that the broker pushes later.

import { InvalidError } from "./errors.js";
import { integer, messageHeaders, objectWith, type PushOptions, text, time } from "./input.js";
import { commit } from "./transaction.js";
import type { Transport } from "./transport.js";

/** After a delay, at a time, or at each occurrence of a cron schedule. */
export type Schedule = { delayMs: number } | { at: Date } | { cron: string; timezone?: string };
export type TimerOptions = Schedule & PushOptions;

export interface Scheduled {
  /** When the timer fires next. */
  at: Date;
  /** Whether it replaced a pending timer with the same key. */
  replaced: boolean;
}

export class Timers {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Sets the timer `key` of a queue, or replaces it. */
  async schedule(queue: string, key: string, data: unknown, options: TimerOptions): Promise<Scheduled> {
    const given: PushOptions & { delayMs?: number; at?: Date; cron?: string; timezone?: string } = options ?? {};
    const { delayMs, at, cron, timezone, partition, transactionId, headers } = given;
    if ([delayMs, at, cron].filter((value) => value !== undefined).length !== 1) {
      throw new InvalidError("a timer needs exactly one of delayMs, at and cron");
    }
    const isOnce = cron === undefined;
    const fields = {
      op: "schedule",
      queue: text("queue", queue),
      timerKey: text("key", key),
      partition,
      delayMs: delayMs === undefined ? undefined : integer("delayMs", Math.ceil(delayMs), 0),
      deliverAt: at === undefined ? undefined : time("at", at),
      cron,
      timezone,
      txn: transactionId ?? (isOnce ? crypto.randomUUID() : undefined),
      // The occurrences of a schedule would all join one trace.
      headers: messageHeaders(headers, isOnce && this.#transport.settings.tracing),
      payloadEncoding: "json",
    };
    const operation = objectWith(fields, "payload", data);
    const result = await commit<{ status: string; deliverAt: string }>(this.#transport, "timers", [operation]);
    return { at: new Date(result.deliverAt), replaced: result.status === "rescheduled" };
  }

  /** Resolves to false if no such timer was pending. It may have fired already. */
  async cancel(queue: string, key: string): Promise<boolean> {
    const operation = JSON.stringify({ op: "cancel", queue: text("queue", queue), timerKey: text("key", key) });
    return (await commit<{ status: string }>(this.#transport, "timers", [operation])).status === "cancelled";
  }
}

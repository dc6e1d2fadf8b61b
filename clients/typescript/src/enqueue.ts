// Turns a definition and a payload into a push or a timer.

import { randomUUID } from "node:crypto";
import { describe, InvalidError } from "./errors.js";
import { text } from "./input.js";
import type { JobSettings } from "./kinds.js";
import { checkOptions } from "./known-options.js";
import type { Settings } from "./options.js";
import { EncodedPayload, encodePayload, type Item, pushing, spreadPartition } from "./outgoing.js";
import type { Destination, Preflight } from "./preflight.js";
import { redacted, revealsValue } from "./redaction.js";
import { checkPayload } from "./schemas.js";
import { type LaterOptions, pushingLater, scheduling } from "./timers.js";

const OPTIONS = { enqueue: new Set(["delayMs", "at", "id"]), schedule: new Set(["name", "cron", "timezone"]) };
/** The default for the longest wait of a debounced job, in delays. */
const DEBOUNCE_DELAYS_MAX = 10;

/** `id` replaces the definition's ID, and `delayMs` the delay of its debounce. */
export type EnqueueOptions = { delayMs?: number; at?: Date; id?: string };
/** The timer's key is `PARTITION/NAME` if the kind gives a key or a partition, and otherwise `name`. It replaces the queue's timer with that key. */
export type RecurringOptions = { name: string; cron: string; timezone?: string };

/** A job that lacks only its queue's separator. Without `timing`, it is pushed at once. `isPlaced` if its kind gives a key or a partition. @internal */
export type Draft = Destination & { kind: string; id: string; hasGeneratedId: boolean; isPlaced: boolean; payload: unknown; encoded?: string; timing?: LaterOptions | RecurringOptions };
/** Receives the encoded job. With `isSent`, `push` resolves when it is durable. @internal */
export type Outlet<T> = { isSent: boolean; push: (item: Item, fieldsWithoutId: string) => T; timer: (timer: string, key: string, queue: string) => T };

/** @internal */
export function draftOf<Payload, Data>(settings: Settings, call: keyof typeof OPTIONS, definition: JobSettings<Payload, Data>, payload: Payload, options: EnqueueOptions & Partial<RecurringOptions>): Draft {
  checkOptions(call, options, OPTIONS[call], false);
  const kind = text("definition's name", definition?.name);
  const { encoded, validation } = definition.schema ? checkPayload(settings, definition, payload) : {};
  // Its outcome is read when it is the job's turn, unless this call has failed by then.
  validation?.catch(() => {});
  const read = (part: string, from?: (payload: Payload) => string): string | undefined => {
    try {
      return from && text(part, from(payload));
    } catch (cause) {
      const reason = redacted(describe(cause), payload);
      throw new InvalidError(`the payload for ${kind} gives no ${part}: ${reason}`, { cause: revealsValue(cause, payload) ? undefined : cause, code: "invalid_payload" });
    }
  };
  const { queue, debounce } = definition;
  const { delayMs = debounce?.delayMs, at, name, cron, timezone } = options;
  const givenId = call === "schedule" ? text("name", name) : (options.id ?? read("id", definition.id));
  const id = givenId === undefined ? randomUUID() : text("id", givenId);
  let timing: Draft["timing"] = delayMs === undefined && at === undefined ? undefined : ({ delayMs, at } as LaterOptions);
  // Two kinds in one queue must not replace each other's jobs.
  const debounced = debounce && call === "enqueue" ? `${kind}:${read("debounce name", debounce.name)}` : undefined;
  if (debounced) timing = { ...timing!, debounce: debounced, maxWaitMs: Math.max(debounce!.maxWaitMs ?? DEBOUNCE_DELAYS_MAX * delayMs!, delayMs!) };
  if (call === "schedule") timing = { name: id, cron: text("cron", cron), timezone };
  const key = read("key", definition.key);
  const partition = read("partition", definition.partition) ?? spreadPartition(debounced ?? id, key);
  return { queue, key, partition, validation, kind, id, hasGeneratedId: givenId === undefined, isPlaced: Boolean(definition.key ?? definition.partition), payload, encoded, timing };
}

/** Passes the job to the outlet: at once, if the queue's separator is known and nothing else has to be awaited. @internal */
export function enqueuing<T>(settings: Settings, preflight: Preflight, draft: Draft, outlet: Outlet<T>): T | Promise<Awaited<T>> {
  const { queue, id, payload, timing } = draft;
  const pass = (data: unknown, partition: string): T | Promise<Awaited<T>> => {
    const options = { partition, headers: { kind: draft.kind } };
    if (!timing) return pushing(settings, queue, data, draft.hasGeneratedId ? options : { ...options, transactionId: id }, outlet.push, outlet.isSent, id);
    if (!("cron" in timing)) return pushingLater(settings, queue, data, { ...options, ...timing, transactionId: id }, outlet.timer);
    // Customers must not replace each other's timers, and a token for some partitions needs a key of this form.
    const key = draft.isPlaced ? `${partition}/${id}` : id;
    return scheduling(settings, queue, key, data, { ...options, ...timing }, (timer, target) => outlet.timer(timer, key, target));
  };
  const known = preflight.partitionNow(draft);
  // The caller may change the payload while the job waits. Middleware must still get the object.
  const encoded = settings.pushMiddleware.length === 0 && (draft.encoded ?? (known === undefined && encodePayload(settings, payload)));
  const data = encoded ? new EncodedPayload(encoded) : payload;
  return known !== undefined ? pass(data, known) : (preflight.inTurn(draft, (partition) => pass(data, partition)) as Promise<Awaited<T>>);
}

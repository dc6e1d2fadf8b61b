// Turns a definition and a payload into the fields of a job, through the application's middleware and encoder.

import { randomUUID } from "node:crypto";
import { describe, InvalidError } from "./errors.js";
import { json, messageHeaders, type MessageHeaders, text, time } from "./input.js";
import type { JobSettings } from "./kinds.js";
import { checkOptions } from "./known-options.js";
import type { Settings } from "./options.js";
import { around, encodePayload, type Item, type OutgoingMessage } from "./outgoing.js";
import { redacted, revealsValue } from "./redaction.js";
import { checkPayload } from "./schemas.js";
import { inProducerSpan, isTraced } from "./tracing.js";

const OPTIONS = {
  enqueue: new Set(["delayMs", "at", "id", "signal"]),
  write: new Set(["delayMs", "at", "id"]),
  schedule: new Set(["name", "cron", "timezone"]),
  batch: new Set(["id", "deadlineMs"]),
  part: new Set(["id"]),
  addPart: new Set(["id"]),
};

type Call = keyof typeof OPTIONS;

/** `id` replaces the definition's ID, and `delayMs` or `at` the delay of its debounce. */
export type EnqueueOptions = { delayMs?: number; at?: Date; id?: string };
/** It replaces the schedule that has its kind, customer key, partition and name. */
export type RecurringOptions = { name: string; cron: string; timezone?: string };

/** A job's fields in a request, besides its payload. @internal */
export interface JobFields {
  queue: string;
  kind: string;
  transactionId?: string;
  idempotencyKey?: string;
  key?: string;
  partition?: string;
  unique?: string;
  debounce?: string;
  delayMs?: number;
  deliverAt?: string;
  maxWaitMs?: number;
  schedule?: string;
  cron?: string;
  timezone?: string;
  consumerGroup?: string;
  onFailure?: string;
  expiryMs?: number;
  priority?: string;
  partOf?: string;
  headers?: MessageHeaders;
}

/** A job before the middleware. `validation` is set for an asynchronous schema. @internal */
export type Draft = { fields: JobFields; group: string | undefined; payload: unknown; encoded: string | undefined; validation: Promise<unknown> | undefined };

/** An encoded job, with what its handle needs. @internal */
export type JobItem = Item & { kind: string; key: string | undefined; group: string | undefined };

/** `write` is an enqueue in a transaction, and `batch` a finishing job. The broker has the defaults and the rules for the fields. @internal */
export function draftOf<Payload, Data>(settings: Settings, call: Call, definition: JobSettings<Payload, Data>, payload: Payload, options: EnqueueOptions & Partial<RecurringOptions>): Draft {
  checkOptions(call === "write" ? "enqueue" : call, options, OPTIONS[call], false);
  const kind = text("definition's name", definition?.name);
  const { encoded, validation } = definition.schema ? checkPayload(settings, definition, payload) : {};
  // Its outcome is read when it is the job's turn, unless this call has failed by then.
  validation?.catch(() => {});
  const { group, debounce, onFailure, expiryMs, priority } = definition;
  const { id, delayMs, at } = options;
  // Fields that stay undefined would make the encoding slower.
  const fields: JobFields = { queue: text("queue", definition.queue), kind };
  if (definition.key) fields.key = read(kind, "key", definition.key, payload);
  if (definition.partition) fields.partition = checkPartition(fields, read(kind, "partition", definition.partition, payload));
  if (definition.unique) fields.unique = read(kind, "unique name", definition.unique, payload);
  if (call === "schedule") {
    fields.schedule = text("name", options.name);
    fields.cron = text("cron", options.cron);
    fields.timezone = options.timezone;
  } else {
    if (id !== undefined) fields.transactionId = text("id", id);
    else if (definition.id) fields.transactionId = read(kind, "id", definition.id, payload);
    if (debounce) {
      fields.debounce = debounce.name && read(kind, "debounce name", debounce.name, payload);
      fields.maxWaitMs = debounce.maxWaitMs;
    }
    const delay = at === undefined ? (delayMs ?? debounce?.delayMs) : delayMs;
    if (delay !== undefined) fields.delayMs = delay;
    if (at !== undefined) fields.deliverAt = time("at", at);
  }
  if (priority !== undefined && priority !== "normal") fields.priority = priority;
  if (onFailure || expiryMs) Object.assign(fields, { consumerGroup: group, onFailure: onFailure?.name, expiryMs });
  if (call === "part" || call === "addPart") fields.consumerGroup = requireGroup(definition, "a part of a batch");
  if (call === "batch" || call === "part" || call === "addPart") checkForBatch(call, fields);
  if (call === "enqueue" || call === "schedule") fields.idempotencyKey = randomUUID();
  // The caller may change the payload while the job waits for its turn. Middleware must still get the object.
  return { fields, group, payload, encoded: settings.pushMiddleware.length > 0 ? undefined : (encoded ?? encodePayload(settings, payload)), validation };
}

/** Calls a function of the definition. Its error shows no value of the payload. */
const SPREAD = /^(.*\/)?spread-[0-9]+$/s;
const KEPT_FOR_A_NAME = /spread-(one|schedule|schedule-high|schedule-low)-[0-9a-f]{32}$/;

/** Refuses the names that the broker gives to its own partitions (rule D1). */
function checkPartition({ kind, key }: JobFields, partition: string): string {
  if (!partition.includes("spread-")) return partition;
  const spread = SPREAD.exec(partition);
  // From a kind without a key, `KEY/spread-N` asks for no order.
  const isSpread = spread !== null && (key !== undefined || spread[1] === undefined);
  if (!isSpread && !KEPT_FOR_A_NAME.test(partition)) return partition;
  throw new InvalidError(
    `the kind ${JSON.stringify(kind)} gives a partition whose name the broker keeps for itself, such as spread-1: ` +
      "add text to the end of the name, or remove the kind's partition if its jobs need no order",
  );
}

function read<Payload>(kind: string, part: string, from: (payload: Payload) => string, payload: Payload): string {
  try {
    return text(part, from(payload));
  } catch (cause) {
    const reason = redacted(describe(cause), payload);
    throw new InvalidError(`the payload for ${kind} gives no ${part}: ${reason}`, { cause: revealsValue(cause, payload) ? undefined : cause, code: "invalid_payload" });
  }
}

/** Returns the group that the kind names. @internal */
export function requireGroup({ name, group }: { name: string; group?: string }, feature: string): string {
  if (group !== undefined) return group;
  throw new InvalidError(`${feature} needs a group: set group in the definition of ${JSON.stringify(name)}`);
}

/** The broker would refuse such a job only later, together with the other jobs of its request. */
function checkForBatch(call: Call, { kind, transactionId, unique, debounce }: JobFields): void {
  const subject = call === "batch" ? "a batch's finishing job" : "a part of a batch";
  if ((unique ?? debounce) !== undefined) throw new InvalidError(`${subject} cannot be unique or debounced: use another kind than ${JSON.stringify(kind)}`);
  if (call !== "addPart" && transactionId === undefined) throw new InvalidError(`${subject} needs an ID: pass id, or set id in the definition of ${JSON.stringify(kind)}`);
}

/** Calls `add` with a job that is sent later, once its schema has passed it. @internal */
export function encodeJob<T>(settings: Settings, draft: Draft, add: (item: JobItem) => T): T | Promise<T> {
  const encode = (): T | Promise<T> => enqueuing(settings, draft, add, false);
  return draft.validation ? draft.validation.then(encode) : encode();
}

/** Calls `add` with the job, inside the middleware. Without middleware it does so at once. With `isSent`, `add` resolves when it is durable. @internal */
export function enqueuing<T>(settings: Settings, draft: Draft, add: (item: JobItem) => T, isSent: boolean): T | Promise<Awaited<T>> {
  const { fields } = draft;
  const transactionId = fields.transactionId ?? fields.schedule ?? fields.idempotencyKey ?? "";
  // The occurrences of a schedule would all join one trace.
  const tracing = settings.tracing && fields.cron === undefined;
  const addWith = (sent: JobFields, payload: string): T => {
    const body = `${json("an option", sent).slice(0, -1)},"payload":${payload}}`;
    return add({ queue: sent.queue, kind: sent.kind, key: sent.key, group: draft.group, transactionId, orderKey: orderKeyOf(sent, transactionId), json: body });
  };
  // Without middleware and a trace context, nothing can change the draft.
  if (draft.encoded !== undefined && !isTraced(tracing)) return addWith(fields, draft.encoded);
  const message: OutgoingMessage = { queue: fields.queue, data: draft.payload, key: fields.key, partition: fields.partition ?? "", headers: { kind: fields.kind } };
  const encodeAndAdd = (): T => {
    const { kind = fields.kind, ...headers } = messageHeaders(message.headers, tracing) ?? {};
    const queue = text("queue", message.queue);
    const sent = { ...fields, queue, kind, key: message.key, partition: message.partition || undefined, headers: Object.keys(headers).length > 0 ? headers : undefined };
    return addWith(sent, draft.encoded ?? encodePayload(settings, message.data));
  };
  if (!isSent || !isTraced(tracing)) return around(settings, message, encodeAndAdd);
  return around(settings, message, () => inProducerSpan({ ...message, transactionId }, encodeAndAdd) as T);
}

/** Unordered jobs keep their order only if one can replace the other, or be its duplicate. */
function orderKeyOf({ queue, key, partition, kind, schedule, unique, debounce, transactionId }: JobFields, id: string): string {
  if (partition !== undefined) return JSON.stringify([queue, key, partition]);
  const name = schedule ?? unique ?? debounce ?? transactionId;
  // Without a name, the ID is random.
  return name === undefined ? id : JSON.stringify([queue, key, kind, name]);
}

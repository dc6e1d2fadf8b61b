// The finishing job of a batch as a request has it, for both a client and a handler.

import { type Draft, draftOf } from "./enqueue.js";
import { checkHandler, integer } from "./input.js";
import type { JobSettings } from "./kinds.js";
import type { Settings } from "./options.js";

/** @internal */
export const FILL_ENDED = "the batch's callback has ended: await the work that adds parts";

export interface BatchOptions {
  /** The ID of the batch and of its finishing job. It is required, unless the definition has `id`. */
  id?: string;
  /** After this time, the finishing job runs even if parts are pending. Default: seven days. */
  deadlineMs?: number;
}

export interface PartOptions {
  /** It replaces the definition's ID. A batch stores a part with this kind and ID once. */
  id?: string;
}

/** What one request does to a batch. `parts` are encoded jobs. @internal */
export type BatchStep = { parts: string[]; seal: boolean; deadlineMs: number | undefined; messageId?: string; idempotencyKey?: string };

/** Checks the arguments of a call that opens a batch, and returns its finishing job. @internal */
export function finishingDraft<Payload, Data>(settings: Settings, definition: JobSettings<Payload, Data>, payload: Payload, options: BatchOptions, fill: unknown): Draft {
  checkHandler(fill, "callback");
  const draft = draftOf(settings, "batch", definition, payload, options);
  if (options.deadlineMs !== undefined) integer("deadlineMs", options.deadlineMs, 1);
  return draft;
}

/** Adds a step to the encoded finishing job. @internal */
export function withStep(job: string, { parts, idempotencyKey, ...fields }: BatchStep): string {
  const key = idempotencyKey === undefined ? "" : `,"idempotencyKey":${JSON.stringify(idempotencyKey)}`;
  return `${job.slice(0, -1)}${key},"batch":${JSON.stringify(fields).slice(0, -1)},"parts":[${parts.join(",")}]}}`;
}

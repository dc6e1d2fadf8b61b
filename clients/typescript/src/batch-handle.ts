// A batch by its ID: its counts, its cancellation and its dead letters.

/// <reference lib="es2018.asynciterable" preserve="true" />

import { type DeadLetterEntry, DeadLetters, type ReplayOptions } from "./dead-letters.js";
import { requireVersion } from "./features.js";
import { JobHandle, type Origin } from "./job-handle.js";
import type { JobReads } from "./job-reads.js";
import { checkOptions } from "./known-options.js";
import { having, type Transport } from "./transport.js";

const REPLAY_OPTIONS = new Set(["failedGroupOnly", "fresh"]);

/** `done` means that the batch was sealed and every part has ended, successfully or not. */
export type BatchReason = "done" | "deadline" | "cancelled";

/** Each part counts once, by its first ending. A replay changes nothing. */
export interface BatchCounts {
  total: number;
  pending: number;
  completed: number;
  failed: number;
  cancelled: number;
}

/** What a finishing job is told about its batch. */
export interface BatchOutcome extends BatchCounts {
  reason: BatchReason;
}

export interface BatchStatus extends BatchCounts {
  state: "open" | "sealed" | "finished";
  /** It is `null` until the batch has finished or is cancelled. */
  reason: BatchReason | null;
}

/** A batch as the HTTP API shows it. Times are in RFC 3339. */
export interface BatchReport extends BatchStatus {
  /** The broker's own name for the batch. */
  id: string;
  /** This field and the next five are those of the finishing job. */
  queue: string;
  kind: string;
  transactionId: string;
  key: string | null;
  partition: string;
  messageId: string;
  openedAt: string;
  deadline: string;
  /** The queues of its parts. */
  queues: string[];
}

/** Its calls reject with a `NotFoundError` if there is no such batch. A finished one is kept for at least an hour, and for seven days if parts have failed. */
export class BatchHandle<Result = unknown> {
  readonly #transport: Transport;
  readonly #origin: Origin;
  readonly id: string;
  /** The finishing job, which is `scheduled` until the batch finishes. */
  readonly job: JobHandle<Result>;

  /** @internal */
  constructor(transport: Transport, reads: JobReads, origin: Origin) {
    this.#transport = transport;
    this.#origin = origin;
    this.id = origin.id;
    this.job = new JobHandle(transport, reads, origin);
  }

  async counts(): Promise<BatchStatus> {
    return statusOf(await this.#call("read"));
  }

  /** Seals the batch. The broker then cancels its pending parts in steps, and runs the finishing job with the reason `cancelled`. */
  async cancel(): Promise<BatchStatus> {
    return statusOf(await this.#call("cancel"));
  }

  /** The dead letters of its parts, queue by queue, each with the oldest failure first. */
  async *deadLetters<T = unknown>(): AsyncIterableIterator<DeadLetterEntry<T>> {
    const { id, queues } = await this.#call("read");
    for (const queue of queues) yield* new DeadLetters(this.#transport, id).iterate<T>(queue);
  }

  /** Replays those dead letters, and resolves to their number. The counts stay, and the finishing job does not run again. */
  async replay(options: ReplayOptions = {}): Promise<number> {
    checkOptions("replay", options, REPLAY_OPTIONS);
    const { id, queues } = await this.#call("read");
    let count = 0;
    for (const queue of queues) count += await new DeadLetters(this.#transport, id).replayAll(queue, options);
    return count;
  }

  async #call(action: "read" | "cancel"): Promise<BatchReport> {
    await requireVersion(this.#transport, 15, "a batch");
    const { queue, kind, id: transactionId, key } = this.#origin;
    const body = JSON.stringify({ queue, kind, transactionId, key });
    return (await this.#transport.send<BatchReport>({ path: `/api/v1/jobs/batch/${action}`, body, accepts: having("total") })).body;
  }
}

function statusOf({ state, reason, total, pending, completed, failed, cancelled }: BatchReport): BatchStatus {
  return { state, reason, total, pending, completed, failed, cancelled };
}

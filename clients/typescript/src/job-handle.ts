// A job by its ID: its state, its progress, its result and its cancellation.

import type { Cancellation } from "./client.js";
import { InvalidError, JobFailedError, NotFoundError } from "./errors.js";
import { requireVersion } from "./features.js";
import { integer, text } from "./input.js";
import type { JobEntry, JobReads, Subject } from "./job-reads.js";
import { checkOptions } from "./known-options.js";
import { TIMER_MAX_MS } from "./time.js";
import { having, type Transport } from "./transport.js";

const RESULT_OPTIONS = new Set(["timeoutMs"]);

/** `failed` is a dead letter or a dropped job. `unknown` is a job that is not stored, or whose partition the group does not read. */
export type JobState = "scheduled" | "waiting" | "running" | "retrying" | "held" | "completed" | "failed" | "cancelled" | "replaced" | "unknown";

/** What the creator of a handle knows. @internal */
export interface Origin {
  queue: string;
  id: string;
  kind?: string;
  group?: string;
  key?: string;
  /** Only an enqueue knows this field and those below. */
  partition?: string;
  messageId?: string;
  offset?: number;
  duplicate?: boolean;
  timerKey?: string;
}

/** Without a `group`, its calls use that of the definition. They reject with a `ConflictError` if several partitions have the ID. */
export class JobHandle<Result = unknown> {
  readonly #transport: Transport;
  readonly #reads: JobReads;
  readonly #origin: Origin;
  readonly id: string;
  /** Known after an enqueue, and after any call that has found the job. */
  partition: string | undefined;
  /** Whether the enqueue stored nothing, because the job existed. The handle is then that of the earlier job. */
  readonly duplicate: boolean;

  /** @internal */
  constructor(transport: Transport, reads: JobReads, origin: Origin) {
    this.#transport = transport;
    this.#reads = reads;
    this.#origin = origin;
    ({ id: this.id, partition: this.partition, duplicate: this.duplicate = false } = origin);
  }

  /** After a replay for this group, this is the state of the copy. */
  async state(group?: string): Promise<JobState> {
    return ((await this.#read(group))?.state ?? "unknown") as JobState;
  }

  /** The newest stored value of `job.progress`, or `undefined` if there is none or the job has ended. Nothing checks that it is a `Value`. */
  async progress<Value = unknown>(group?: string): Promise<Value | undefined> {
    return (await this.#read(group))?.progress as Value | undefined;
  }

  /**
   * Waits for what the handler returns, with `null` for `undefined`. The definition needs `resultTtlSeconds`. It rejects with a `JobFailedError`
   * if the job has ended without a result, with a `NotFoundError` if there is no such job,
   * and with a `NoResultError` after `timeoutMs`, by default a minute.
   */
  result(options?: { timeoutMs?: number }): Promise<Result>;
  result(group: string | undefined, options?: { timeoutMs?: number }): Promise<Result>;
  async result(first?: string | { timeoutMs?: number }, second: { timeoutMs?: number } = {}): Promise<Result> {
    const [group, options] = typeof first === "object" ? [undefined, first] : [first, second];
    checkOptions("result", options, RESULT_OPTIONS);
    const { result, code, error } = await this.#reads.wait(this.#subject(group), integer("timeoutMs", options.timeoutMs ?? 60_000, 1, TIMER_MAX_MS));
    if (code !== undefined) throw new JobFailedError(error ?? code, { code });
    return result as Result;
  }

  /** Cancels the job for all groups, also while it is delayed. Resolves to `null` if there is no such job. */
  async cancel(): Promise<Cancellation | null> {
    if (this.#origin.kind !== undefined) await requireVersion(this.#transport, 15, "cancelling a job of a kind");
    try {
      const call = { path: "/api/v1/jobs/cancel", body: JSON.stringify({ ...this.#name(), messageId: this.#origin.messageId }), accepts: having("partition") };
      const { partition, completedBy, heldBy } = (await this.#transport.send<Cancellation & { partition: string }>(call)).body;
      this.partition = partition;
      return { completedBy, heldBy };
    } catch (error) {
      if (!isMissing(error)) throw error;
      // An attempt whose response was lost may have removed the timer.
      return error.mayHaveTakenEffect ? { completedBy: [], heldBy: [] } : null;
    }
  }

  #read(group: string | undefined): Promise<JobEntry | undefined> {
    return this.#reads.read(this.#subject(group)).catch((error: Error) => (isMissing(error) ? undefined : Promise.reject(error)));
  }

  #subject(group = this.#origin.group): Subject {
    if (group === undefined) throw new InvalidError("the job's group is unknown: pass it to this call, or set group in the job's definition");
    const consumerGroup = text("group", group);
    const { messageId, offset } = this.#origin;
    return {
      query: () => ({ ...this.#name(), consumerGroup, messageId, offset }),
      learn: ({ partition }) => void (this.partition = partition ?? this.partition),
    };
  }

  /** The broker takes either a key or a partition. */
  #name(): object {
    const { queue, kind, key } = this.#origin;
    return { queue, kind, transactionId: this.id, partition: this.partition, key: this.partition === undefined ? key : undefined };
  }
}

function isMissing(error: unknown): error is NotFoundError {
  return error instanceof NotFoundError && error.code === "job_not_found";
}

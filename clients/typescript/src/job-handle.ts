// A job by its ID: its state, its result and its cancellation.

import type { Cancellation } from "./client.js";
import { JobFailedError, NoResultError, NotFoundError } from "./errors.js";
import { integer, text, withQuery } from "./input.js";
import { checkOptions } from "./known-options.js";
import { findJob } from "./reports.js";
import { resultKey, type Results } from "./results.js";
import { now, TIMER_MAX_MS } from "./time.js";
import { type Call, having, type Transport } from "./transport.js";

/** How often a wait for a result asks whether a delayed job has been pushed or cancelled. */
const RESOLVE_INTERVAL_MS = 1000;
const ENDINGS: Record<string, JobState> = { completed: "completed", dead_letter: "failed", dropped: "failed", purged: "failed", cancelled: "cancelled" };

/** `failed` is a dead letter or a dropped job. `unknown` also covers a job that is not stored, such as a delayed one after its cancellation. */
export type JobState = "scheduled" | "waiting" | "running" | "retrying" | "held" | "completed" | "failed" | "cancelled" | "unknown";
/** A job's message. It has no offset while it is delayed. */
type Resolved = { partition: string; messageId: string | null; offset: number | null };
/** What the creator of a handle knows. Only an enqueue knows the partition. @internal */
export type Origin = Partial<Resolved> & { queue: string; id: string; key?: string; duplicate?: boolean; timerKey?: string };

/** Its calls reject with a `ConflictError` if several partitions have the ID. */
export class JobHandle<Result = unknown> {
  readonly #transport: Transport;
  readonly #results: Results;
  readonly #origin: Origin;
  readonly id: string;
  /** Known after an enqueue, and after any call that has found the job. */
  partition: string | undefined;
  /** Whether the enqueue stored nothing, because the partition had this ID. For a delayed job it is always false. */
  readonly duplicate: boolean;

  /** @internal */
  constructor(transport: Transport, results: Results, origin: Origin) {
    this.#transport = transport;
    this.#results = results;
    this.#origin = origin;
    ({ id: this.id, partition: this.partition, duplicate: this.duplicate = false } = origin);
  }

  /** After a replay for this group, this is the state of the copy. It is `unknown` if only other groups read the partition. */
  async state(group: string): Promise<JobState> {
    text("group", group);
    if (this.partition === undefined && !(await this.#resolve())) return "unknown";
    const find = (only?: string) => findJob(this.#transport, this.#origin.queue, this.id, { partition: this.partition }, only);
    const jobs = await find(group);
    if (jobs.some(({ source }) => source === "timer")) return "scheduled";
    for (const job of jobs.sort((a, b) => (b.offset ?? -1) - (a.offset ?? -1))) {
      const row = job.groups.find(({ name }) => name === group);
      if (!row && job.source === "message") {
        // The group does not read the partition. Only a lookup for all groups tells whether another one does.
        const { status, groups } = (await find()).find(({ offset }) => offset === job.offset) ?? job;
        if (status === "cancelled") return "cancelled";
        return groups.length === 0 || groups.some(({ name }) => name === group) ? "waiting" : "unknown";
      }
      // A replay for another group says nothing about this one.
      if (row && row.skipReason !== "other_group") return row.state === "ended" ? (ENDINGS[row.status] ?? "unknown") : row.state;
    }
    return "unknown";
  }

  /** Like `client.result`. The definition needs `resultTtlSeconds`. It rejects with a `NotFoundError` if there is no such job. */
  async result(group: string, options: { timeoutMs?: number } = {}): Promise<Result> {
    checkOptions("result", options, new Set(["timeoutMs"]));
    text("group", group);
    const end = now() + integer("timeoutMs", options.timeoutMs ?? 60_000, 1, TIMER_MAX_MS);
    const { queue, partition: enqueuedTo } = this.#origin;
    let job = this.#origin.messageId ? (this.#origin as Resolved) : await this.#resolve(group);
    if (!job && !enqueuedTo) throw new NotFoundError(`the queue ${JSON.stringify(queue)} has no job ${JSON.stringify(this.id)}`, { code: "job_not_found" });
    for (; job; job = await this.#resolve(group)) {
      const { partition, messageId, offset } = job;
      const place = offset === null ? undefined : { queue, partition, offset, messageId: messageId ?? undefined, consumerGroup: group };
      const waitMs = Math.min(Math.max(Math.ceil(end - now()), 1), place ? Infinity : RESOLVE_INTERVAL_MS);
      try {
        return (await this.#results.wait(resultKey(group, messageId ?? ""), place, waitMs)) as Result;
      } catch (error) {
        if (!(error instanceof NoResultError) || place) throw error;
        if (now() >= end) throw new NoResultError("no result in time: the job is delayed");
      }
    }
    throw new JobFailedError("the delayed job was cancelled, or replaced by a debounce", { code: "cancelled" });
  }

  /** Cancels the job for all groups, also while it is delayed. Resolves to `null` if there is no such job. */
  async cancel(): Promise<Cancellation | null> {
    const found = await this.#send<Cancellation>({ path: "/api/v1/jobs/cancel", body: JSON.stringify(this.#query()) });
    // An attempt whose response was lost may have removed the timer.
    if (found instanceof NotFoundError) return found.mayHaveTakenEffect ? { completedBy: [], heldBy: [] } : null;
    return { completedBy: found.completedBy, heldBy: found.heldBy };
  }

  /** With a group, it ignores the copies that were replayed for other groups. */
  async #resolve(consumerGroup?: string): Promise<Resolved | undefined> {
    const found = await this.#send<Resolved>({ method: "GET", path: withQuery("/api/v1/jobs/resolve", { ...this.#query(), consumerGroup }) });
    return found instanceof NotFoundError ? undefined : found;
  }

  #query(): Record<string, string | undefined> {
    return { queue: this.#origin.queue, transactionId: this.id, partition: this.partition, key: this.partition ? undefined : this.#origin.key };
  }

  async #send<T>(call: Omit<Call, "accepts">): Promise<T | NotFoundError> {
    const sent = this.#transport.send<T & Resolved>({ ...call, accepts: having("partition") }).then(({ body }) => body);
    const found = await sent.catch((error: Error) => (error instanceof NotFoundError && error.code === "job_not_found" ? error : Promise.reject(error)));
    if (!(found instanceof NotFoundError)) this.partition = found.partition;
    return found;
  }
}

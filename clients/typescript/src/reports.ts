// Looks up what has happened to a job, and adds traces to its timeline (rules J1 and J2).

import type { BatchReport } from "./batch-handle.js";
import { describe } from "./errors.js";
import { jobName, json, text, withQuery } from "./input.js";
import type { Job } from "./job.js";
import { checkOptions } from "./known-options.js";
import { CONSUMER_NAME, having, type Transport } from "./transport.js";

/** One match of a lookup. Times are in RFC 3339. A field that does not apply is `null`. */
export interface JobReport {
  queue: string;
  partition: string;
  transactionId: string;
  kind?: string | null;
  messageId?: string | null;
  /** With `dead_letter` and `history`, the message itself is no longer stored. */
  source: "message" | "timer" | "dead_letter" | "history";
  /** The status of a message, or `scheduled` or `not_stored`. */
  status: string;
  explanation: string;
  /** Set if deduplication will drop a timer's message. */
  warning: string | null;
  offset: number | null;
  createdAt: string | null;
  scheduledFor: string | null;
  timerKey: string | null;
  groups: GroupReport[];
  /** The oldest entry first. After a replay, it continues in the copy. */
  timeline: JobEvent[];
  timelineEnabled: boolean;
  /** Only a finishing job or a part has it. */
  batch?: BatchReport | null;
}

/** A job's state in one consumer group. */
export interface GroupReport {
  name: string;
  state: "scheduled" | "waiting" | "running" | "retrying" | "held" | "ended";
  /** How it ended, such as `completed` or `dead_letter`. */
  status: string;
  explanation: string;
  skipReason: string | null;
  /** Why it waits, such as `backoff` or `paused`. */
  reason: string | null;
  /** The number of messages before it. */
  ahead: number | null;
  /** The due time, the time of the retry or the end of the lease. */
  until: string | null;
  worker: string | null;
  failures: number | null;
  /** That of its dead letter. */
  retryCount: number | null;
  deliveries: number | null;
  keyDelays: number | null;
  lastError: { error: string; attempt: number | null; at: string } | null;
  deadLetterId: string | null;
  /** The number of failures that are retried. */
  retryLimit?: number;
  blockedBy?: BlockingJob | null;
  /** The latest value of `job.progress`. */
  progress?: { value: unknown; at: string } | null;
}

/** A job for which another one waits. */
export interface BlockingJob {
  transactionId: string;
  partition: string;
  offset: number;
  lastError: GroupReport["lastError"];
}

/** An entry of a timeline. */
export interface JobEvent {
  type: string;
  /** Describes an entry of any type. */
  text: string;
  at: string;
  consumerGroup: string | null;
  worker: string | null;
  attempt: number | null;
  offset: number | null;
  error: string | null;
  retryAt: string | null;
  /** For a `gap`, the number of attempts that have no entry. */
  missing: number | null;
  /** `cancellation` or `removal`, if the delivery ended after that. */
  after?: string | null;
  /** Only a trace has this and `data`. */
  eventType: string | null;
  data: unknown;
}

export interface FindOptions {
  /** Searches only this partition, which is faster. */
  partition?: string;
}

export interface TraceOptions {
  /** Further terms to find the trace by. */
  names?: string[];
}

interface Step {
  jobs: JobReport[];
  nextCursor: string | null;
}

const FIND_OPTIONS = new Set(["partition"]);
const TRACE_OPTIONS = new Set(["names"]);

/** @internal */
export async function findJob(transport: Transport, queue: string, transactionId: string, options: FindOptions): Promise<JobReport[]> {
  checkOptions("findJob", options, FIND_OPTIONS);
  const partition = options.partition === undefined ? undefined : text("partition", options.partition);
  const query = { queue: text("queue", queue), transactionId: text("transactionId", transactionId), partition };
  const jobs: JobReport[] = [];
  let cursor: string | undefined;
  do {
    const path = withQuery("/api/v1/jobs", { ...query, cursor });
    const { body } = await transport.send<Step>({ method: "GET", path, accepts: having("jobs") });
    jobs.push(...body.jobs);
    cursor = body.nextCursor ?? undefined;
  } while (cursor !== undefined);
  return jobs;
}

/** @internal */
export async function trace(transport: Transport, job: Job, eventType: string, data: unknown, options: TraceOptions): Promise<boolean> {
  const { transactionId, partitionId, messageId, group: consumerGroup } = job;
  try {
    checkOptions("trace", options, TRACE_OPTIONS);
    const about = { transactionId, partitionId, messageId, consumerGroup, worker: CONSUMER_NAME };
    const body = json("data", { ...about, eventType, data, traceNames: options.names });
    await transport.send({ path: "/api/v1/traces", body, accepts: having("traceId"), repeat: "unsent", needsPermit: true });
    return true;
  } catch (error) {
    transport.log(`cannot record a trace of ${jobName(job)}: ${describe(error)}`);
    return false;
  }
}

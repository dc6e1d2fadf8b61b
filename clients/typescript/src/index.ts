// The public API of the package.

export type { BatchOptions, PartOptions } from "./batch-fields.js";
export type { BatchCounts, BatchHandle, BatchOutcome, BatchReason, BatchReport, BatchStatus } from "./batch-handle.js";
export type { Batch } from "./batch.js";
export { type Cancellation, Client, type Committed, type RequestOptions } from "./client.js";
export type { DeadLetterEntry, DeadLetterFilter, DeadLetters, ReplayOptions } from "./dead-letters.js";
export type { EnqueueOptions, RecurringOptions } from "./enqueue.js";
export {
  ConflictError,
  DeadLetter,
  ForbiddenError,
  FullError,
  InvalidError,
  JobFailedError,
  NoResultError,
  NotFoundError,
  QueenError,
  Retry,
  UnauthorizedError,
  UnavailableError,
} from "./errors.js";
export type { BatchHandler, Handler } from "./handler.js";
export type { MessageHeaders, PushOptions } from "./input.js";
export type { JobHandle, JobState } from "./job-handle.js";
export type { CancelCause, Job, JobBatch, JobFailure } from "./job.js";
export type { KeyBacklog, KeyLimits, KeyOptions, KeySettings, Purged, PurgeOptions } from "./keys.js";
export { defineJob, type JobDefinition, type JobSettings, type KindHandler, type Priority } from "./kinds.js";
export type { Schema } from "./schemas.js";
export type { DeleteOptions, Expiry, IncrOptions, KeyValue, Kv, PutOptions, Written } from "./kv.js";
export type { Lock, LockOptions, Locks } from "./locks.js";
export type { ClientOptions, Logger, TlsOptions } from "./options.js";
export type { QueueOptions } from "./queue-options.js";
export type { Middleware, OutgoingMessage } from "./outgoing.js";
export type { Pushed } from "./producer-routes.js";
export type { BlockingJob, FindOptions, GroupReport, JobEvent, JobReport, TraceOptions } from "./reports.js";
export type { KindWorkerOptions } from "./routes.js";
export type { LaterOptions, Schedule, Scheduled, TimerOptions, Timers } from "./timers.js";
export type { Worker, WorkerOptions } from "./worker.js";
export type { CommitOptions, Transaction } from "./writes.js";

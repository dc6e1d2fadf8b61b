// The public API of the package.

export { Client, type RequestOptions } from "./client.js";
export type { DeadLetterEntry, DeadLetterFilter, DeadLetters, ReplayOptions } from "./dead-letters.js";
export {
  ConflictError,
  DeadLetter,
  ForbiddenError,
  InvalidError,
  NotFoundError,
  QueenError,
  Retry,
  UnauthorizedError,
  UnavailableError,
} from "./errors.js";
export type { MessageHeaders, PushOptions } from "./input.js";
export type { Job } from "./job.js";
export type { DeleteOptions, Expiry, IncrOptions, KeyValue, Kv, PutOptions, Written } from "./kv.js";
export type { Lock, LockOptions, Locks } from "./locks.js";
export type { ClientOptions, Logger, QueueOptions } from "./options.js";
export type { Pushed } from "./producer.js";
export type { Schedule, Scheduled, TimerOptions, Timers } from "./timers.js";
export type { Handler, Worker, WorkerOptions } from "./worker.js";

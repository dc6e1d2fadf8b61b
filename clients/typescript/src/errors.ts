// The errors of the library, and the two with which a handler chooses an outcome.

import { types } from "node:util";

const CAUSES_MAX = 8;
/** The same in the ES module and the CommonJS build, which one application can load together. */
const OUTCOME = Symbol.for("queen-client.outcome");

export interface ErrorDetails {
  status?: number;
  code?: string;
  mayHaveTakenEffect?: boolean;
  transactionId?: string;
  cause?: unknown;
}

/** The base class of every error that a call rejects with. */
export class QueenError extends Error {
  /** The HTTP status, if there was a response. */
  readonly status: number | undefined;
  /** The broker's error code, such as `name_too_long`. */
  readonly code: string | undefined;
  /** Whether an attempt of this call may have been carried out. If false, the call changed nothing. */
  readonly mayHaveTakenEffect: boolean;
  /** The ID of a failed push or enqueue. Repeat the call with it, so that the message is not stored twice. */
  readonly transactionId: string | undefined;

  constructor(message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.name = new.target.name;
    this.status = details.status;
    this.code = details.code;
    this.mayHaveTakenEffect = details.mayHaveTakenEffect ?? false;
    this.transactionId = details.transactionId;
  }
}

/** The broker refused a token that was fresh from the callback, or the client has no token. */
export class UnauthorizedError extends QueenError {}
/** The token lacks a role or grant, or the feature is disabled. */
export class ForbiddenError extends QueenError {}
/** An argument is malformed or exceeds a limit. */
export class InvalidError extends QueenError {}
/** The queue, dead letter or route does not exist. */
export class NotFoundError extends QueenError {}
/** The request contradicts the broker's state, as when the lock that guards a write is lost. */
export class ConflictError extends QueenError {}
/** A backlog is at its `maxBacklog`, or the tenant at its quota. The same call may succeed later. */
export class FullError extends QueenError {}
/** No attempt succeeded before the deadline. See `mayHaveTakenEffect`. */
export class UnavailableError extends QueenError {}
/** The awaited job has ended without a result. From a handle, `code` is `failed`, `cancelled`, `replaced`, `expired` or `removed`. For a plain push it is `cancelled` or absent. */
export class JobFailedError extends QueenError {}
/** The job's result did not arrive in time. */
export class NoResultError extends QueenError {}

const TYPES: Record<number, typeof QueenError> = {
  401: UnauthorizedError,
  403: ForbiddenError,
  404: NotFoundError,
  409: ConflictError,
};

/** Whether the code is that of a cap or a quota. */
export function isFull(code: string | undefined): boolean {
  return code === "backlog_full" || code === "quota_exceeded";
}

/** The error for a refused item or a rollback, inside a successful response. */
export function rejection(message: string, code: string | undefined): QueenError {
  return new (isFull(code) ? FullError : InvalidError)(message, { code });
}

/** The error for a final 4xx response. */
export function refusal(status: number, message: string, details: ErrorDetails): QueenError {
  return new (isFull(details.code) ? FullError : (TYPES[status] ?? InvalidError))(message, { ...details, status });
}

/** A copy of an error for one of the calls that shared a request. */
export function copy(error: QueenError, mayHaveTakenEffect: boolean, transactionId?: string): QueenError {
  const { status, code, cause } = error;
  return new (error.constructor as typeof QueenError)(error.message, { status, code, cause, mayHaveTakenEffect, transactionId });
}

/** The text of anything that can be thrown. */
export function describe(error: unknown): string {
  try {
    if (isError(error)) return String(error.message || error.name);
    return typeof error === "string" ? error : String(JSON.stringify(error));
  } catch {
    return "a value that cannot be converted to text";
  }
}

/** The text with the stack and the causes. */
export function explain(error: unknown): string {
  const parts: string[] = [];
  try {
    for (const pending = [error]; pending.length > 0 && parts.length <= CAUSES_MAX; ) {
      const next = pending.shift();
      const frames = isError(next) ? (String(next.stack).match(/\n {4}at .*/g) ?? []) : [];
      parts.push(describe(next) + frames.join(""));
      if (isError(next) && next.cause !== undefined) pending.push(next.cause);
      if (isError(next) && next.name === "AggregateError") pending.push(...((next as AggregateError).errors as unknown[]).slice(0, CAUSES_MAX));
    }
  } catch {
    parts.push(parts.length === 0 ? describe(error) : "a value that cannot be converted to text");
  }
  return parts.join("\ncaused by ");
}

/** Jest runs code in a realm with an `Error` of its own. */
export function isError(value: unknown): value is Error {
  return value instanceof Error || types.isNativeError(value);
}

export function isOutcome<T>(value: unknown, type: { prototype: T }): value is T {
  return typeof value === "object" && value !== null && Reflect.get(value, OUTCOME) === Reflect.get(type.prototype as object, OUTCOME);
}

/** Throw this from a handler to receive the message again after a delay. It does not count towards `retryLimit`. */
export class Retry extends Error {
  override readonly name = "Retry";
  readonly delayMs: number;
  /** Whether every partition of the message's key waits. */
  readonly wholeKey: boolean;
  /** @internal Whether it does not count towards `maxDeliveries`. */
  declare readonly isUncounted?: boolean;

  /** `cause` is stored as the job's last error. Give it in an outage: only a retry with one holds back the backlog of an unordered partition. */
  constructor(delayMs: number, options: { wholeKey?: boolean; cause?: unknown } = {}) {
    super(`retry after ${delayMs} ms`, options);
    if (!(delayMs >= 0 && delayMs <= 2 ** 31 - 1)) {
      throw new InvalidError(`invalid delayMs ${delayMs}: use a number from 0 to 2147483647`);
    }
    const [unknown] = Object.entries(options).find(([name, value]) => name !== "wholeKey" && name !== "cause" && value !== undefined) ?? [];
    if (unknown !== undefined) throw new InvalidError(`unknown Retry option ${JSON.stringify(unknown)}: use wholeKey or cause`);
    this.delayMs = Math.ceil(delayMs);
    this.wholeKey = Boolean(options.wholeKey);
  }
}

/** Throw this from a handler to make the message a dead letter at once. The error's message is the reason. */
export class DeadLetter extends Error {
  override readonly name = "DeadLetter";
}

Object.defineProperty(Retry.prototype, OUTCOME, { value: "Retry" });
Object.defineProperty(DeadLetter.prototype, OUTCOME, { value: "DeadLetter" });

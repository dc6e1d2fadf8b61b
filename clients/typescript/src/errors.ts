// The errors of the library, and the two with which a handler chooses an outcome.

export interface ErrorDetails {
  status?: number;
  code?: string;
  mayHaveTakenEffect?: boolean;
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

  constructor(message: string, details: ErrorDetails = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.name = new.target.name;
    this.status = details.status;
    this.code = details.code;
    this.mayHaveTakenEffect = details.mayHaveTakenEffect ?? false;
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
/** No attempt succeeded before the deadline. See `mayHaveTakenEffect`. */
export class UnavailableError extends QueenError {}

const TYPES: Record<number, typeof QueenError> = {
  401: UnauthorizedError,
  403: ForbiddenError,
  404: NotFoundError,
  409: ConflictError,
};

/** The error for a final 4xx response. */
export function refusal(status: number, message: string, details: ErrorDetails): QueenError {
  return new (TYPES[status] ?? InvalidError)(message, { ...details, status });
}

/** A copy of an error for one of the calls that shared a request. */
export function copy(error: QueenError, mayHaveTakenEffect: boolean): QueenError {
  const { status, code, cause } = error;
  return new (error.constructor as typeof QueenError)(error.message, { status, code, cause, mayHaveTakenEffect });
}

/** The text of anything that can be thrown. */
export function describe(error: unknown): string {
  try {
    if (error instanceof Error) return String(error.message || error.name);
    return typeof error === "string" ? error : String(JSON.stringify(error));
  } catch {
    return "a value that cannot be converted to text";
  }
}

/** Throw this from a handler to receive the message again after a delay. It does not count towards `retryLimit`. */
export class Retry extends Error {
  override readonly name = "Retry";
  readonly delayMs: number;
  /** Whether every partition of the message's key waits. */
  readonly wholeKey: boolean;

  constructor(delayMs: number, options: { wholeKey?: boolean } = {}) {
    super(`retry after ${delayMs} ms`);
    if (!(delayMs >= 0 && delayMs <= 2 ** 31 - 1)) {
      throw new InvalidError(`invalid delayMs ${delayMs}: use a number from 0 to 2147483647`);
    }
    this.delayMs = Math.ceil(delayMs);
    this.wholeKey = Boolean(options.wholeKey);
  }
}

/** Throw this from a handler to make the message a dead letter at once. The error's message is the reason. */
export class DeadLetter extends Error {
  override readonly name = "DeadLetter";
}

// Commits writes under an idempotency key, so that a repetition changes nothing.

import { randomUUID } from "node:crypto";
import { ConflictError, NotFoundError, type QueenError, rejection } from "./errors.js";
import { type Call, isObject, listOf, type Transport } from "./transport.js";
import { VersionCheck } from "./version.js";

/** The most that one request takes. */
export const TRANSACTIONS_MAX = 256;

export interface TransactionResult<T = unknown> {
  success: boolean;
  results: T[];
  reason?: string;
  error?: string;
}

export function isTransactionResult(body: unknown): boolean {
  return isObject(body) && typeof body.success === "boolean" && Array.isArray(body.results);
}

const ROLLBACKS: Record<string, typeof QueenError> = {
  kv_precondition: ConflictError,
  duplicate: ConflictError,
  job_cancelled: ConflictError,
  rejected_ack: ConflictError,
  queue_not_found: NotFoundError,
};

/** What a transaction of a batch would have received alone. */
export interface Decision {
  status: number;
  body: TransactionResult & { code?: string };
}

export function loneCall(body: string): Call {
  return { path: "/api/v1/transaction", body, accepts: isTransactionResult };
}

export function batchCall(bodies: string[]): Call {
  const isDecision = ({ status, body }: Decision) => (status === 200 ? isTransactionResult(body) : isObject(body));
  const accepts = (body: unknown) => listOf(bodies.length, "status")(body) && (body as Decision[]).every(isDecision);
  return { path: "/api/v1/transaction/batch", body: `{"transactions":[${bodies.join(",")}]}`, accepts };
}

export function bodyOf(list: "kv" | "timers", operations: string[]): string {
  return `{"idempotencyKey":"${randomUUID()}","${list}":[${operations.join(",")}]}`;
}

/** Sends a transaction at once, in a request of its own. Returns the results of its operations. */
export async function commitAlone<T>(transport: Transport, body: string, attemptTimeoutMs?: number): Promise<T[]> {
  return resultsOf((await transport.send<TransactionResult<T>>({ ...loneCall(body), attemptTimeoutMs, needsPermit: true, versionCheck: VersionCheck.strict })).body);
}

/** It throws after a rollback. */
export function resultsOf<T>({ success, results, reason: code = "", error = code }: TransactionResult<T>): T[] {
  if (success) return results;
  throw ROLLBACKS[code] ? new ROLLBACKS[code](rollbackText(error), { code }) : rejection(rollbackText(error), code);
}

/** Removes the prefix that the broker adds for Queen MQ's clients. */
export function rollbackText(error: string): string {
  return error.replace(/^Q(DUP|KV|TXN) /, "");
}

// Commits writes under an idempotency key, so that a repetition changes nothing.

import { randomUUID } from "node:crypto";
import { ConflictError, NotFoundError, type QueenError, rejection } from "./errors.js";
import { isObject, type Transport } from "./transport.js";
import { VersionCheck } from "./version.js";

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

/** Returns the result of the last of the encoded operations. */
export function commit<T>(transport: Transport, list: "kv" | "timers", operations: string[], attemptTimeoutMs?: number): Promise<T> {
  return commitBody(transport, `{"idempotencyKey":"${randomUUID()}","${list}":[${operations.join(",")}]}`, attemptTimeoutMs);
}

export async function commitBody<T>(transport: Transport, body: string, attemptTimeoutMs?: number): Promise<T> {
  const call = { path: "/api/v1/transaction", body, accepts: isTransactionResult, attemptTimeoutMs };
  const reply = await transport.send<TransactionResult<T>>({ ...call, versionCheck: VersionCheck.strict });
  const { success, results, reason: code = "", error = code } = reply.body;
  if (!success) throw ROLLBACKS[code] ? new ROLLBACKS[code](error, { code }) : rejection(error, code);
  return results.at(-1)!;
}

// The options of a client and of a queue.

import { integer } from "./input.js";
import { TIMER_MAX_MS } from "./time.js";

export interface Logger {
  warn(message: string): void;
}

export interface ClientOptions {
  /** Returns the bearer token. It is called for the first request, and again after a 401. */
  token?: () => string | Promise<string>;
  /** How long a call is repeated, including its time in the buffer. Default: 60,000. */
  timeoutMs?: number;
  /** How long one attempt may take, in addition to the wait of a long poll. Default: 10,000. */
  attemptTimeoutMs?: number;
  /** The most pushes or acks in one request. 1 turns batching off. Default: 1,000. */
  batchSize?: number;
  /** The capacity of the push buffer in messages. Default: 10,000. */
  bufferSize?: number;
  /** The capacity of the push buffer in bytes. Default: 16 MiB. */
  bufferBytes?: number;
  /** Whether to use OpenTelemetry if it is installed. Default: true. */
  tracing?: boolean;
  /** Receives the broker's warnings, and the failures that a worker survives. Default: `console`. */
  logger?: Logger;
  /** Replaces the global `fetch`, for example to present a client certificate. */
  fetch?: typeof fetch;
}

export type Settings = Required<Omit<ClientOptions, "token">> & Pick<ClientOptions, "token">;

export function settingsOf(options: ClientOptions): Settings {
  return {
    token: options.token,
    timeoutMs: integer("timeoutMs", options.timeoutMs ?? 60_000, 1),
    attemptTimeoutMs: integer("attemptTimeoutMs", options.attemptTimeoutMs ?? 10_000, 1, TIMER_MAX_MS - 60_000),
    batchSize: integer("batchSize", options.batchSize ?? 1000, 1, 131_072),
    bufferSize: integer("bufferSize", options.bufferSize ?? 10_000, 1),
    bufferBytes: integer("bufferBytes", options.bufferBytes ?? 16 << 20, 1),
    tracing: options.tracing ?? true,
    logger: options.logger ?? console,
    fetch: options.fetch ?? ((url, init) => fetch(url, init)),
  };
}

interface QueueValues {
  /** `recommended` retries with backoff and limits deliveries. */
  preset: "none" | "recommended";
  /** In seconds. A worker of this library uses its own `leaseSeconds`. */
  leaseTime: number;
  retryLimit: number;
  /** In milliseconds. */
  retryDelay: number;
  retryBackoff: number;
  /** In milliseconds. */
  retryDelayMax: number;
  retryJitter: number;
  maxDeliveries: number;
  onRetriesExhausted: "dlq" | "hold";
  deadLetterQueue: boolean;
  dlqAfterMaxRetries: boolean;
  /** 0 disables deduplication, so that a repeated push can be stored twice. */
  dedupWindowSeconds: number;
  /** In seconds. */
  delayedProcessing: number;
  /** In seconds. */
  windowBuffer: number;
  retentionEnabled: boolean;
  retentionSeconds: number;
  completedRetentionSeconds: number;
  maxWaitTimeSeconds: number;
  retentionBytes: number;
  compaction: boolean;
  compactionLagSeconds: number;
  tombstoneRetentionSeconds: number;
  retentionSinkHold: string;
  retentionSinkHoldMaxSeconds: number;
  namespace: string;
  task: string;
  encryptionEnabled: boolean;
}

/** The options of `POST /api/v1/configure`. An omitted option keeps its value, and `null` resets it. */
export type QueueOptions = { [Name in keyof QueueValues]?: QueueValues[Name] | null };

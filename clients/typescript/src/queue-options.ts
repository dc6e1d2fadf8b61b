// The options of a queue, and the refusal of those that the broker would ignore (rule R13).

import { InvalidError, NotFoundError } from "./errors.js";
import { segment } from "./input.js";
import { checkOptions } from "./known-options.js";
import { having, type Transport } from "./transport.js";

interface QueueValues {
  /**
   * `recommended` retries with backoff and limits deliveries. `jobs` also sets `unorderedSpread`, and lets the keys of a queue
   * without limits share the workers' time.
   */
  preset: "none" | "recommended" | "jobs";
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
  /** Whether the jobs of a `spread` partition run and are retried independently. */
  unorderedSpread: boolean;
  /** In seconds. */
  delayedProcessing: number;
  /** In seconds. */
  windowBuffer: number;
  retentionEnabled: boolean;
  retentionSeconds: number;
  completedRetentionSeconds: number;
  consumedRetentionSeconds?: number;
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
  /** Whether the broker records each job's failures, for `findJob`. */
  timeline: boolean;
  /** Whether a pop is refused if nobody has declared its group. */
  declaredGroupsOnly: boolean;
}

/** The options of `POST /api/v1/configure`. An omitted option keeps its value, and `null` resets it. */
export type QueueOptions = { [Name in keyof QueueValues]?: QueueValues[Name] | null };

const NAMES = new Set([
  "preset", "leaseTime", "retryLimit", "retryDelay", "retryBackoff", "retryDelayMax", "retryJitter", "maxDeliveries",
  "onRetriesExhausted", "deadLetterQueue", "dlqAfterMaxRetries", "dedupWindowSeconds", "delayedProcessing",
  "windowBuffer", "timeline", "declaredGroupsOnly", "unorderedSpread", "retentionEnabled", "retentionSeconds",
  "completedRetentionSeconds", "maxWaitTimeSeconds", "retentionBytes", "compaction", "compactionLagSeconds",
  "tombstoneRetentionSeconds", "retentionSinkHold", "retentionSinkHoldMaxSeconds", "consumedRetentionSeconds",
  "namespace", "task", "encryptionEnabled", "priority", "ttl", "maxSize", "minPopWaitTime", "maxQueueSize",
]);
const RETENTIONS = ["retentionSeconds", "completedRetentionSeconds"] as const;

/** @internal */
export async function checkQueueOptions(transport: Transport, queue: string, options: QueueOptions): Promise<void> {
  checkOptions("queue", options, NAMES);
  for (const [name, value] of Object.entries(options)) {
    // JSON would turn it into null, which resets the option.
    if (typeof value === "number" && !Number.isFinite(value)) throw new InvalidError(`invalid ${name} ${value}: use a finite number`);
  }
  const retention = RETENTIONS.find((name) => (options[name] ?? 0) > 0);
  if (retention === undefined) return;
  // Null resets the switch, and an omitted one keeps its value.
  const hasSwitch = options.retentionEnabled === undefined ? await hasRetention(transport, queue) : options.retentionEnabled !== null;
  if (!hasSwitch) throw new InvalidError(`${retention} has no effect without retentionEnabled: set that too`);
}

async function hasRetention(transport: Transport, queue: string): Promise<boolean> {
  const call = { method: "GET", path: `/api/v1/resources/queues/${segment("queue", queue)}`, accepts: having("options") };
  try {
    return (await transport.send<{ options: QueueValues }>(call)).body.options.retentionEnabled;
  } catch (error) {
    if (error instanceof NotFoundError) return false;
    throw error;
  }
}

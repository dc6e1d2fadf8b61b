// Kinds of job: the definitions that producers and handlers share.

import { requireGroup } from "./enqueue.js";
import { InvalidError } from "./errors.js";
import type { Handler } from "./handler.js";
import { checkHandler, integer, text } from "./input.js";
import type { Job } from "./job.js";
import { checkOptions } from "./known-options.js";
import { type Schema, validated } from "./schemas.js";

const OPTIONS = new Set([
  ...["name", "queue", "group", "key", "partition", "id", "unique", "debounce", "schema", "resultTtlSeconds"],
  ...["onFailure", "expiryMs", "priority", "timeLimitMs"],
]);
const PRIORITIES = ["high", "normal", "low"] as const;

export type Priority = (typeof PRIORITIES)[number];

export interface JobSettings<Payload, Data = Payload> {
  /** The kind, which each job has as its header `kind`. */
  name: string;
  queue: string;
  /** The consumer group that handles it, for `workerFor` and for a handle's calls. A call that names a group uses that instead. */
  group?: string;
  /** The customer, for limits and fairness. The queue needs a separator. */
  key?: (payload: Payload) => string;
  /** Jobs with the same key and partition run in order. Default: jobs are spread. */
  partition?: (payload: Payload) => string;
  /** A job is a duplicate if one with its kind, key, partition and ID is delayed, or was stored within the queue's `dedupWindowSeconds`. Default: a random UUID. */
  id?: (payload: Payload) => string;
  /** For each key and name, at most one job runs, and only the newest waits. The broker refuses it together with `partition`. */
  unique?: (payload: Payload) => string;
  /** A job replaces a pending one of the same name, and waits for `delayMs`. Together they wait at most `maxWaitMs`, by default ten delays. */
  debounce?: { name: (payload: Payload) => string; delayMs: number; maxWaitMs?: number };
  /** Checks the payload, also as its JSON, at the enqueue and in the worker. The payload is stored as given, and the handler gets the schema's output. */
  schema?: Schema<Payload, Data>;
  /** Stores what the handler returns for this long. Default: it is not stored. */
  resultTtlSeconds?: number;
  /** The broker enqueues one job of that kind for each dead letter, with the same payload and with `job.failure`. Both kinds must name one queue and one group. */
  onFailure?: JobSettings<Payload, unknown>;
  /** This long after a job became ready, it is no longer started or retried, unless it has a checkpoint. It becomes a dead letter. The kind needs `group`. */
  expiryMs?: number;
  /** Among the jobs of one customer, more urgent ones mostly run first. It cannot be combined with `partition`. Default: `normal`. */
  priority?: Priority;
  /** Replaces the worker's `timeLimitMs` for this kind. */
  timeLimitMs?: number;
}

export interface JobDefinition<Payload, Result = unknown, Data = Payload> extends Readonly<JobSettings<Payload, Data>> {
  /** Pairs the kind with its handler, for `client.workerFor`. */
  readonly handle: (handler: (job: Job<Data>) => Result | Promise<Result>) => KindHandler;
}

/** Its `run` validates the payload, and calls the handler. */
export type KindHandler = Readonly<{ kind: string; queue: string; group?: string; resultTtlSeconds: number | undefined; timeLimitMs?: number; run: Handler }>;

/** Defines a kind of job. It sends nothing. */
export function defineJob<Payload, Result = unknown, Data = Payload>(settings: JobSettings<Payload, Data>): JobDefinition<Payload, Result, Data> {
  checkOptions("defineJob", settings, OPTIONS, false);
  const { group, debounce, schema, resultTtlSeconds, timeLimitMs } = settings;
  const about = { kind: text("name", settings.name), queue: text("queue", settings.queue), group, resultTtlSeconds, timeLimitMs };
  if (group !== undefined) text("group", group);
  if (schema && !schema["~standard"]) throw new InvalidError("invalid schema: use a Standard Schema");
  if (resultTtlSeconds !== undefined) integer("resultTtlSeconds", resultTtlSeconds, 1);
  if (debounce) checkOptions("debounce", debounce, new Set(["name", "delayMs", "maxWaitMs"]), false);
  if (timeLimitMs !== undefined) integer("timeLimitMs", timeLimitMs, 1);
  checkPriority(settings);
  checkEndings(settings);
  const handle = (handler: Handler<Data>): KindHandler => {
    checkHandler(handler);
    return { ...about, run: schema ? (job) => runValidated(settings, handler, job) : (handler as Handler) };
  };
  return Object.freeze({ ...settings, handle });
}

function checkPriority<Payload, Data>({ name, priority, partition }: JobSettings<Payload, Data>): void {
  if (priority === undefined) return;
  if (!PRIORITIES.includes(priority)) throw new InvalidError(`invalid priority ${JSON.stringify(priority)}: use "high", "normal" or "low"`);
  if (partition) throw new InvalidError(`the jobs of kind ${JSON.stringify(name)} run in order, so they cannot have a priority: remove priority or partition`);
}

function checkEndings<Payload, Data>(settings: JobSettings<Payload, Data>): void {
  const { queue, onFailure, expiryMs } = settings;
  if (expiryMs !== undefined) {
    integer("expiryMs", expiryMs, 1);
    requireGroup(settings, "expiryMs");
  }
  if (onFailure === undefined) return;
  if (typeof onFailure?.name !== "string") throw new InvalidError("invalid onFailure: use a definition from defineJob");
  const group = requireGroup(settings, "onFailure");
  if (onFailure.queue === queue && onFailure.group === group) return;
  throw new InvalidError(`invalid onFailure ${JSON.stringify(onFailure.name)}: use a kind with the queue ${JSON.stringify(queue)} and the group ${JSON.stringify(group)}`);
}

async function runValidated<Payload, Data>(settings: JobSettings<Payload, Data>, handler: Handler<Data>, job: { data: unknown }): Promise<unknown> {
  const delivered = job.data;
  job.data = await validated(settings, delivered);
  // Middleware may run the handler again, and the schema may refuse its own output.
  return new Promise((resolve) => resolve(handler(job as Job<Data>))).finally(() => (job.data = delivered));
}

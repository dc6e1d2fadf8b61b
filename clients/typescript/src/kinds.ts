// Kinds of job: the definitions that producers and handlers share.

import { InvalidError } from "./errors.js";
import type { Handler } from "./handler.js";
import { checkHandler, integer, text } from "./input.js";
import type { Job } from "./job.js";
import { checkOptions } from "./known-options.js";
import { type Schema, validated } from "./schemas.js";

const OPTIONS = new Set(["name", "queue", "group", "key", "partition", "id", "unique", "debounce", "schema", "resultTtlSeconds"]);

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
}

export interface JobDefinition<Payload, Result = unknown, Data = Payload> extends Readonly<JobSettings<Payload, Data>> {
  /** Pairs the kind with its handler, for `client.workerFor`. */
  readonly handle: (handler: (job: Job<Data>) => Result | Promise<Result>) => KindHandler;
}

/** Its `run` validates the payload, and calls the handler. */
export type KindHandler = Readonly<{ kind: string; queue: string; group?: string; resultTtlSeconds: number | undefined; run: Handler }>;

/** Defines a kind of job. It sends nothing. */
export function defineJob<Payload, Result = unknown, Data = Payload>(settings: JobSettings<Payload, Data>): JobDefinition<Payload, Result, Data> {
  checkOptions("defineJob", settings, OPTIONS, false);
  const { group, debounce, schema, resultTtlSeconds } = settings;
  const about = { kind: text("name", settings.name), queue: text("queue", settings.queue), group, resultTtlSeconds };
  if (group !== undefined) text("group", group);
  if (schema && !schema["~standard"]) throw new InvalidError("invalid schema: use a Standard Schema");
  if (resultTtlSeconds !== undefined) integer("resultTtlSeconds", resultTtlSeconds, 1);
  if (debounce) checkOptions("debounce", debounce, new Set(["name", "delayMs", "maxWaitMs"]), false);
  const handle = (handler: Handler<Data>): KindHandler => {
    checkHandler(handler);
    return { ...about, run: schema ? (job) => runValidated(settings, handler, job) : (handler as Handler) };
  };
  return Object.freeze({ ...settings, handle });
}

async function runValidated<Payload, Data>(settings: JobSettings<Payload, Data>, handler: Handler<Data>, job: { data: unknown }): Promise<unknown> {
  const delivered = job.data;
  job.data = await validated(settings, delivered);
  // Middleware may run the handler again, and the schema may refuse its own output.
  return new Promise((resolve) => resolve(handler(job as Job<Data>))).finally(() => (job.data = delivered));
}

// For an application's tests: a job without a broker, and a real broker that the test starts.

import assert from "node:assert";
import { spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { BatchOutcome } from "./batch-handle.js";
import { InvalidError } from "./errors.js";
import { parseExact } from "./exact-json.js";
import { json, type MessageHeaders, time } from "./input.js";
import { type CancelCause, Delivery, Job, type JobFailure, type Message, Payloads, type Steps } from "./job.js";
import { checkOptions } from "./known-options.js";
import { settingsOf } from "./options.js";
import type { OutgoingMessage } from "./outgoing.js";
import { type EnqueuedJob, type Operation, Recorded, type RecordedBatch } from "./recorded-jobs.js";
import { now } from "./time.js";
import { foldBatches, type Writes } from "./writes.js";

export type { EnqueuedJob, RecordedBatch } from "./recorded-jobs.js";
export { RecordingClient } from "./recording.js";

const START_TIMEOUT_MS = 60_000;
const LOG_LENGTH_MAX = 2000;
const JOB_OPTIONS = new Set([
  ...["queue", "group", "partition", "attempt", "headers", "transactionId", "signal", "cancelCause", "checkpoint"],
  ...["enqueuedAt", "failure", "batch", "partOf"],
]);
const BROKER_OPTIONS = new Set(["binary", "settings"]);

export interface JobOptions {
  queue?: string;
  group?: string;
  partition?: string;
  attempt?: number;
  headers?: MessageHeaders;
  transactionId?: string;
  /** Aborts the job's own signal. */
  signal?: AbortSignal;
  /** The job's `cancelCause` once `signal` is aborted. Default: `cancelled`. */
  cancelCause?: CancelCause;
  /** The checkpoint of an earlier attempt. */
  checkpoint?: unknown;
  enqueuedAt?: Date;
  /** Makes it a failure job. */
  failure?: Partial<JobFailure>;
  /** Makes it a finishing job. By default the reason is `done`, a count is 0, and `total` is their sum. */
  batch?: Partial<BatchOutcome>;
  /** Makes it a part of the batch with this ID. */
  partOf?: string;
}

/** What would be committed with a job's checkpoints and its ack. Keys and timers have the fields of the HTTP API. */
export interface JobWrites {
  /** The plain messages. */
  pushes: OutgoingMessage[];
  keys: Record<string, unknown>[];
  timers: Record<string, unknown>[];
  /** The jobs and pushes, and then the timers, as a `RecordingClient` lists them. */
  enqueued: EnqueuedJob[];
  /** Those of `openBatch`. */
  batches: RecordedBatch[];
  /** The value of each call. */
  progress: unknown[];
  checkpoints: unknown[];
}

const made = new WeakMap<object, Pick<JobWrites, "progress" | "checkpoints"> & { committed: Writes[]; open: Writes }>();

/** A job to pass to a handler. Its `data` has been through JSON, as that of a delivered message has. */
export function makeJob<T = unknown>(data: T, options: JobOptions = {}): Job<T> {
  checkOptions("makeJob", options, JOB_OPTIONS);
  const { queue = "test", group = "test", partition = "Default", attempt = 1, headers, transactionId = randomUUID(), signal } = options;
  const text = json("data", data);
  const identity = { id: randomUUID(), transactionId, partition, partitionId: "0", offset: 0, createdAt: new Date().toISOString() };
  const source = { payloads: new Payloads(`{"messages":[{"data":${text}}]}`), index: 0 };
  const message = { ...identity, data: parseExact(text), headers, deliveryAttempt: attempt, source, ...rolesOf(options) };
  const record = { progress: [] as unknown[], checkpoints: [] as unknown[], committed: [] as Writes[] };
  const steps: Steps = {
    progress: (value) => void record.progress.push(parseExact(value)),
    refuseProgress: (error) => assert.ifError(error),
    checkpoint(value, writes) {
      record.checkpoints.push(parseExact(value));
      record.committed.push(writes);
      return Promise.resolve();
    },
    lastCheckpoint: () => Promise.resolve(record.checkpoints.length > 0 ? record.checkpoints.at(-1) : options.checkpoint),
  };
  const delivery = new Delivery(message, { queue, group, settings: settingsOf({ tracing: false }) }, () => steps, now());
  const abort = (): void => delivery.abort(signal!.reason, options.cancelCause ?? "cancelled");
  if (signal?.aborted) abort();
  signal?.addEventListener("abort", abort);
  const job = new Job<T>(delivery);
  made.set(job, { ...record, open: delivery.writes });
  return job;
}

function rolesOf({ enqueuedAt, failure, batch, partOf }: JobOptions): Pick<Message, "enqueuedAt" | "failure" | "batch" | "partOf"> {
  const { reason = "done", pending = 0, completed = 0, failed = 0, cancelled = 0, total = pending + completed + failed + cancelled } = batch ?? {};
  const { kind = "test", expired = false, error = expired ? "expired" : "failed", deadLetterId = randomUUID() } = failure ?? {};
  return {
    enqueuedAt: enqueuedAt && time("enqueuedAt", enqueuedAt),
    failure: failure && { kind, error, expired, deadLetterId },
    batch: batch && { reason, total, pending, completed, failed, cancelled },
    partOf,
  };
}

export function writesOf(job: Job): JobWrites {
  const record = made.get(job);
  if (!record) throw new InvalidError("writesOf needs a job from makeJob");
  const parse = (texts: string[]) => texts.map((text) => parseExact(text) as Record<string, unknown>);
  const all = [...record.committed, record.open];
  // A job whose schema is asynchronous is missing until that has answered.
  const items = parse(all.flatMap((writes) => foldBatches(writes.messages).map(({ json }) => json)));
  const keys = parse(all.flatMap((writes) => writes.keys));
  const timers = parse(all.flatMap((writes) => [...(writes.timers?.values() ?? [])]));
  const pushes = items.filter(({ kind }) => kind === undefined).map(({ queue, payload, partition, headers = {} }) => ({ queue, data: payload, partition, headers }));
  const recorded = new Recorded();
  recorded.add([...items, ...timers] as unknown as Operation[]);
  const { enqueued, batches } = recorded;
  return { pushes: pushes as OutgoingMessage[], keys, timers, enqueued, batches, progress: [...record.progress], checkpoints: [...record.checkpoints] };
}

export interface BrokerOptions {
  /** Default: `QUEEN_BIN`, or else `queen` in the path. */
  binary?: string;
  /** Environment variables of the node. */
  settings?: Record<string, string>;
}

export interface Broker {
  url: string;
  /** Ends the node, and deletes its data. */
  stop(): Promise<void>;
}

/** Starts a node on a free loopback port, with an empty temporary directory. */
export async function startBroker(options: BrokerOptions = {}): Promise<Broker> {
  checkOptions("startBroker", options, BROKER_OPTIONS);
  const { binary = process.env.QUEEN_BIN || "queen", settings } = options;
  const directory = await mkdtemp(join(tmpdir(), "queen-"));
  // The application's own variables, such as PORT, must not configure the node.
  const own = { PORT: "0", QUEEN_BIND_ADDR: "127.0.0.1", QUEEN_RAFT_DIR: join(directory, "data"), QUEEN_RAFT_DISK_HIGH_PCT: "100" };
  // The node's address is read from its log.
  const RUST_LOG = `${settings?.RUST_LOG ?? "info"},queen::start=info`;
  const node = spawn(binary, { env: { PATH: process.env.PATH, ...own, ...settings, RUST_LOG }, stdio: ["ignore", "pipe", "pipe"] });
  const kill = () => void node.kill("SIGKILL");
  const ended = new Promise<Error | void>((resolve) => node.on("error", resolve).on("close", () => resolve()));
  process.on("exit", kill);
  const stop = async () => {
    process.off("exit", kill);
    kill();
    await ended;
    await rm(directory, { recursive: true, force: true });
  };
  let log = "";
  const serving = new Promise<string>((resolve) => {
    const read = (chunk: Buffer) => {
      log = log.slice(-LOG_LENGTH_MAX) + chunk.toString();
      const address = /serving.{1,4}address.{1,3}(127\.0\.0\.1:\d+)\D/.exec(log)?.[1];
      if (address) resolve(`${settings?.QUEEN_TLS_CERT_FILE ? "https" : "http"}://${address}`);
    };
    node.stdout.on("data", read);
    node.stderr.on("data", read);
  });
  const timer = setTimeout(kill, START_TIMEOUT_MS);
  const outcome = await Promise.race([serving, ended]);
  clearTimeout(timer);
  if (typeof outcome === "string") return { url: outcome, stop };
  await stop();
  throw new Error(outcome ? `cannot start ${binary}: install the broker, or set QUEEN_BIN to its path` : `the broker did not start:\n${log}`, {
    cause: outcome,
  });
}

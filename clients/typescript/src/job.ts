// A message as its handler sees it, and the writes that commit with its ack.

import { type BatchOptions, FILL_ENDED, finishingDraft, type PartOptions } from "./batch-fields.js";
import type { BatchOutcome } from "./batch-handle.js";
import { draftOf } from "./enqueue.js";
import { type FullError, InvalidError } from "./errors.js";
import { jobName, json, type MessageHeaders } from "./input.js";
import type { JobDefinition } from "./kinds.js";
import type { Settings } from "./options.js";
import { payloadTexts } from "./payloads.js";
import { withoutValues } from "./redaction.js";
import type { Transport } from "./transport.js";
import { noWrites, takeWrites, Transaction, type Writes } from "./writes.js";

const VALUE_BYTES_MAX = { progress: 4096, checkpoint: 65_536 };

/** Why a job's signal was aborted: `stopped` is its worker's stop timeout. */
export type CancelCause = "cancelled" | "stopped" | "timeLimit" | "leaseLost";

/** What a failure job is told about the job that has failed. */
export interface JobFailure {
  kind: string;
  error: string;
  /** Whether it did not start within its kind's `expiryMs`. */
  expired: boolean;
  /** The argument of `deadLetters.replay`. */
  deadLetterId: string;
}

/** The batch of `job.openBatch`. */
export interface JobBatch {
  /** Adds a part, which needs an ID and a kind that names its group. It is stored with the next checkpoint or the commit. */
  enqueue<Payload, Result, Data>(definition: JobDefinition<Payload, Result, Data>, payload: NoInfer<Payload>, options?: PartOptions): void;
}

/** Stores one job's progress and checkpoints, which are JSON text. @internal */
export interface Steps {
  progress(value: string): void;
  refuseProgress(error: unknown): void;
  checkpoint(value: string, writes: Writes): Promise<void>;
  lastCheckpoint(): Promise<unknown>;
}

/** What the jobs of one worker share. A job of a unit test has no transport. @internal */
export type Workplace = { queue: string; group: string; settings: Settings; transport?: Transport };

/** The payloads of one response, which are looked for only if a handler asks for their text. @internal */
export class Payloads {
  readonly #response: string;
  #texts: string[] | undefined;

  constructor(response: string) {
    this.#response = response;
  }

  text(index: number): string {
    return (this.#texts ??= payloadTexts(this.#response))[index]!;
  }
}

/** A message in the response to a pop. @internal */
export interface Message {
  id: string;
  transactionId: string;
  data: unknown;
  headers?: MessageHeaders;
  partition: string;
  partitionId: string;
  deliveryAttempt: number;
  offset: number;
  createdAt: string;
  /** Only if it was delayed. */
  enqueuedAt?: string;
  failure?: JobFailure;
  batch?: BatchOutcome;
  partOf?: string;
  /** Whether other leases may hold other messages of its partition. */
  unordered?: boolean;
  source: { payloads: Payloads; index: number };
}

/** The worker's side of a job. @internal */
export class Delivery {
  readonly writes = noWrites(true);
  overTimeAt: number | undefined;
  hasReturned = false;
  /** Whether the signal was aborted before the handler returned. */
  isInterrupted = false;
  cancelCause: CancelCause | undefined;
  /** Set if a cap has refused the writes of a checkpoint. */
  noRoom: FullError | undefined;
  #steps: Steps | undefined;
  /** Created on demand, because that takes longer than the rest of a job. */
  #controller: AbortController | undefined;

  constructor(
    readonly message: Message,
    readonly workplace: Workplace,
    private readonly newSteps: (delivery: Delivery) => Steps,
    readonly beganAt: number,
    /** For a batch handler: the rest of the batch. Its jobs share the signal and the writes. */
    readonly followers?: Message[],
  ) {}

  get steps(): Steps {
    if (this.followers) throw new InvalidError("the jobs of a batch have no progress or checkpoints: use a worker instead of a batch worker");
    return (this.#steps ??= this.newSteps(this));
  }

  get signal(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal;
  }

  abort(reason: unknown, cause: CancelCause): void {
    this.cancelCause ??= cause;
    this.isInterrupted ||= !this.hasReturned;
    (this.#controller ??= new AbortController()).abort(reason);
  }
}

/**
 * One delivery of a message. Its writes are committed with the ack, if the handler returns. If one
 * of them cannot be applied, none is, and the message fails.
 */
export class Job<T = unknown> extends Transaction {
  readonly #context: Delivery;
  readonly #message: Message;
  /** The payload, with a `bigint` for each integer from 2^53. Nothing checks that it is a `T`. */
  readonly data: T;
  readonly headers: Readonly<MessageHeaders>;
  readonly queue: string;
  readonly group: string;
  readonly partition: string;
  readonly offset: number;
  readonly messageId: string;
  readonly transactionId: string;
  readonly createdAt: Date;
  /** 1 for the first delivery. */
  readonly attempt: number;

  /** @internal */
  constructor(context: Delivery, message = context.message) {
    const { queue, group, settings, transport } = context.workplace;
    super(settings, transport, context.writes);
    this.#context = context;
    this.#message = message;
    this.data = (settings.decode ? decoded(settings.decode, this.json, message.data) : message.data) as T;
    this.headers = message.headers ?? {};
    this.queue = queue;
    this.group = group;
    this.partition = message.partition;
    this.offset = message.offset;
    this.messageId = message.id;
    this.transactionId = message.transactionId;
    this.createdAt = new Date(message.createdAt);
    this.attempt = message.deliveryAttempt;
  }

  /** @internal */
  get partitionId(): string {
    return this.#message.partitionId;
  }

  /** @internal */
  get isGuarded(): boolean {
    const { locks, isClosed } = this.#context.writes;
    return !isClosed && Boolean(locks?.length);
  }

  /** When the job was enqueued. For a delayed job, that is before `createdAt`. */
  get enqueuedAt(): Date {
    return new Date(this.#message.enqueuedAt ?? this.#message.createdAt);
  }

  /** Only a failure job has it: see `onFailure` of a definition. */
  get failure(): JobFailure | undefined {
    return this.#message.failure;
  }

  /** Only a batch's finishing job has it. */
  get batch(): BatchOutcome | undefined {
    return this.#message.batch;
  }

  /** The payload's exact text. */
  get json(): string {
    const { payloads, index } = this.#message.source;
    return payloads.text(index);
  }

  /**
   * Aborted when the lease is lost or about to expire, at the stop timeout, at the time limit, and
   * when the worker learns that the message is cancelled. The job's writes are then dropped, and
   * returning no longer reports success.
   */
  get signal(): AbortSignal {
    return this.#context.signal;
  }

  /** Why the signal was aborted, or `undefined` while it is not. */
  get cancelCause(): CancelCause | undefined {
    return this.#context.cancelCause;
  }

  /** Adds a part to the batch of which this job is a part, with the next checkpoint or the commit. `enqueue` adds an ordinary job. */
  addPart<Payload, Result, Data>(definition: JobDefinition<Payload, Result, Data>, payload: NoInfer<Payload>, options: PartOptions = {}): void {
    const { partOf } = this.#message;
    if (partOf === undefined) throw new InvalidError(`${jobName(this)} is not a part of a batch: use enqueue or openBatch`);
    const draft = draftOf(this.#context.workplace.settings, "addPart", definition, payload, options);
    draft.fields.partOf = partOf;
    this.addJob(draft);
  }

  /**
   * Like `client.batch`, but the parts and the seal are stored with the next checkpoint or the commit. Each of those takes at most
   * 10,000 parts, so `fill` may call `checkpoint`. If the batch is sealed already, its parts are skipped and the other writes are applied.
   */
  async openBatch<Payload, Result, Data>(definition: JobDefinition<Payload, Result, Data>, payload: NoInfer<Payload>, options: BatchOptions, fill: (batch: JobBatch) => unknown): Promise<void> {
    const { settings } = this.#context.workplace;
    const opening = this.addJob(finishingDraft(settings, definition, payload, options, fill));
    const of = { opening, deadlineMs: options.deadlineMs };
    opening.batch = { of, step: "open" };
    let isFilling = true;
    const enqueue: JobBatch["enqueue"] = (kind, data, partOptions = {}) => {
      if (!isFilling) throw new InvalidError(FILL_ENDED);
      this.addJob(draftOf(settings, "part", kind, data, partOptions)).batch = { of, step: "part" };
    };
    try {
      await fill({ enqueue });
    } finally {
      isFilling = false;
    }
    this.open().messages.push({ type: "enqueue", json: "", batch: { of, step: "seal" } });
  }

  /** Shows a value of up to 4,096 bytes in the job's lookup. The newest is written once a second, and a failure is only logged. */
  progress(value: unknown): void {
    const { steps } = this.#context;
    try {
      steps.progress(stepValue("progress", value));
    } catch (error) {
      steps.refuseProgress(error);
    }
  }

  /** Commits the writes so far, with a value of up to 65,536 bytes for the next attempt. If that fails, so does this attempt, even if it catches the error. After a `FullError`, the job waits for room and uses no attempt. */
  async checkpoint(value: unknown): Promise<void> {
    const { steps } = this.#context;
    const text = stepValue("checkpoint", value);
    const writes = this.open();
    const taken = takeWrites(writes);
    writes.checkpoint = Promise.all([taken.checkpoint, ...taken.pending]).then(() => steps.checkpoint(text, taken));
    return writes.checkpoint;
  }

  /** Reads the value of the latest checkpoint, or `undefined` if there is none. Nothing checks that it is a `Value`. */
  async lastCheckpoint<Value = unknown>(): Promise<Value | undefined> {
    return (await this.#context.steps.lastCheckpoint()) as Value | undefined;
  }
}

function decoded(decode: (json: string) => unknown, json: string, plain: unknown): unknown {
  try {
    return decode(json);
  } catch (error) {
    throw withoutValues(error, plain, "the payload cannot be decoded");
  }
}

function stepValue(name: keyof typeof VALUE_BYTES_MAX, value: unknown): string {
  const text = json(name, value);
  if (Buffer.byteLength(text) <= VALUE_BYTES_MAX[name]) return text;
  throw new InvalidError(`the ${name} is too large: use at most ${VALUE_BYTES_MAX[name]} bytes of JSON`);
}

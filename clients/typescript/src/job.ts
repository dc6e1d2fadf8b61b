// A message as its handler sees it, and the writes that commit with its ack.

import { InvalidError } from "./errors.js";
import type { MessageHeaders, PushOptions } from "./input.js";
import { type DeleteOptions, type Guarded, type IncrOptions, keyWrite, type PutOptions } from "./kv.js";
import type { Lock } from "./locks.js";
import type { Settings } from "./options.js";
import { pushing } from "./outgoing.js";
import { payloadTexts } from "./payloads.js";
import { type LaterOptions, pushingLater } from "./timers.js";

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
  source: { payloads: Payloads; index: number };
}

/** Encoded operations. @internal */
export interface Writes {
  pushes: string[];
  keys: string[];
  /** By queue and key, because a transaction may name a timer only once. */
  timers?: Map<string, string>;
  /** The locks that are renewed in the background. Their guards are added at the commit. */
  guards?: Lock[];
  /** Middleware that has not finished. */
  pending: Promise<unknown>[];
  isClosed: boolean;
}

/** The worker's side of a job. @internal */
export class Delivery {
  readonly writes: Writes = { pushes: [], keys: [], pending: [], isClosed: false };
  overTimeAt: number | undefined;
  /** Created on demand, because that takes longer than the rest of a job. */
  #controller: AbortController | undefined;

  constructor(
    readonly message: Message,
    readonly queue: string,
    readonly group: string,
    readonly settings: Settings,
    readonly beganAt: number,
    /** For a batch handler: the rest of the batch. Its jobs share the signal and the writes. */
    readonly followers?: Message[],
  ) {}

  get signal(): AbortSignal {
    return (this.#controller ??= new AbortController()).signal;
  }

  abort(reason: unknown): void {
    (this.#controller ??= new AbortController()).abort(reason);
  }
}

/**
 * One delivery of a message. `push`, `pushLater`, `put`, `incr` and `delete` send nothing: their writes are committed in one transaction
 * with the ack, if the handler returns. If one of them cannot be applied, none is, and the message fails.
 */
export class Job<T = unknown> {
  readonly #context: Delivery;
  readonly #message: Message;
  /** The payload. The library does not check that it is a `T`. */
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
    const { settings } = context;
    this.#context = context;
    this.#message = message;
    this.data = (settings.decode ? settings.decode(this.json) : message.data) as T;
    this.headers = message.headers ?? {};
    this.queue = context.queue;
    this.group = context.group;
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

  /** The payload's exact text. `data` rounds integers above 2^53. */
  get json(): string {
    const { payloads, index } = this.#message.source;
    return payloads.text(index);
  }

  /**
   * Aborted when the lease is lost or about to expire. The handler should then throw: returning reports success.
   * It is also aborted at the time limit, after which the message fails either way, and when the worker learns that the message is cancelled.
   */
  get signal(): AbortSignal {
    return this.#context.signal;
  }

  push(queue: string, data: unknown, options: PushOptions = {}): void {
    const writes = this.#writes();
    this.#track(pushing(this.#context.settings, queue, data, options, (item) => void writes.pushes.push(item.json)));
  }

  /** Like `client.pushLater`. */
  pushLater(queue: string, data: unknown, options: LaterOptions): void {
    const writes = this.#writes();
    const add = (timer: string, key: string, target: string) => void (writes.timers ??= new Map()).set(JSON.stringify([target, key]), timer);
    this.#track(pushingLater(this.#context.settings, queue, data, options, add));
  }

  put(namespace: string, key: string, value: unknown, options: PutOptions): void {
    this.#addKey(keyWrite("put", namespace, key, value, options, true), options);
  }

  incr(namespace: string, key: string, delta: number, options: IncrOptions): void {
    this.#addKey(keyWrite("incr", namespace, key, delta, options, true), options);
  }

  /** Without `expect`, the key need not exist. */
  delete(namespace: string, key: string, options: DeleteOptions = {}): void {
    this.#addKey(keyWrite("delete", namespace, key, undefined, options, options.expect !== undefined), options);
  }

  #addKey(operations: string[], { guard }: Guarded): void {
    const writes = this.#writes();
    writes.keys.push(...operations);
    if (guard?.isKept && !writes.guards?.includes(guard)) writes.guards = [...(writes.guards ?? []), guard];
  }

  #track(middleware: Promise<unknown> | undefined): void {
    // The worker reads the outcome only after the handler has returned.
    middleware?.catch(() => {});
    if (middleware) this.#context.writes.pending.push(middleware);
  }

  #writes(): Writes {
    if (this.#context.writes.isClosed) throw new InvalidError("the job's handler has returned: await the work that adds writes");
    return this.#context.writes;
  }
}

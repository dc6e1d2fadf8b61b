// A message as its handler sees it, and the writes that commit with its ack.

import { InvalidError } from "./errors.js";
import { type MessageHeaders, pushItem, type PushOptions } from "./input.js";
import { type DeleteOptions, type IncrOptions, keyWrite, type PutOptions } from "./kv.js";

/** A message in the response to a pop. */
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
}

/** Encoded operations. */
export interface Writes {
  pushes: string[];
  keys: string[];
  isClosed: boolean;
}

/** @internal */
export interface JobContext {
  queue: string;
  group: string;
  tracing: boolean;
  controller: AbortController;
  writes: Writes;
}

/**
 * One delivery of a message. `push`, `put`, `incr` and `delete` send nothing: their writes are committed in one transaction
 * with the ack, if the handler returns. If one of them cannot be applied, none is, and the message fails.
 */
export class Job<T = unknown> {
  readonly #context: JobContext;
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
  constructor(message: Message, context: JobContext) {
    this.#context = context;
    this.data = message.data as T;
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

  /** Aborted when the lease is lost or about to expire. The handler should then throw, because returning reports success. */
  get signal(): AbortSignal {
    return this.#context.controller.signal;
  }

  push(queue: string, data: unknown, options: PushOptions = {}): void {
    this.#writes().pushes.push(pushItem(queue, data, options, this.#context.tracing).json);
  }

  put(namespace: string, key: string, value: unknown, options: PutOptions): void {
    this.#writes().keys.push(...keyWrite("put", namespace, key, value, options, true));
  }

  incr(namespace: string, key: string, delta: number, options: IncrOptions): void {
    this.#writes().keys.push(...keyWrite("incr", namespace, key, delta, options, true));
  }

  /** Without `expect`, the key need not exist. */
  delete(namespace: string, key: string, options: DeleteOptions = {}): void {
    this.#writes().keys.push(...keyWrite("delete", namespace, key, undefined, options, options.expect !== undefined));
  }

  #writes(): Writes {
    if (this.#context.writes.isClosed) throw new InvalidError("the job's handler has returned: await the work that adds writes");
    return this.#context.writes;
  }
}

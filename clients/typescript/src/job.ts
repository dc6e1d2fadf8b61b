// A message as its handler sees it, and the writes that commit with its ack.

import type { MessageHeaders } from "./input.js";
import type { Settings } from "./options.js";
import { payloadTexts } from "./payloads.js";
import { noWrites, Transaction } from "./writes.js";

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
    super(context.settings, context.writes);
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

  /** @internal */
  get isGuarded(): boolean {
    const { locks, isClosed } = this.#context.writes;
    return !isClosed && Boolean(locks?.length);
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
}

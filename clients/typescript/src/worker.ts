// Pops partitions into slots, and runs a handler on their messages in order.

import { type AckResult, Acks, failure, isPopped, type Outcome, type Popped } from "./acks.js";
import { ConflictError, DeadLetter, describe, InvalidError, Retry, UnavailableError } from "./errors.js";
import { integer, type Query, segment, text, time, withQuery } from "./input.js";
import { Job, type Message, type Writes } from "./job.js";
import { Lease } from "./lease.js";
import { now, sleepUntil } from "./time.js";
import { detached, inConsumerSpan } from "./tracing.js";
import type { Transport } from "./transport.js";

/** Polls are short, so that a stop can wait for the response. Messages in an unread response stay leased until they expire. */
const POLL_MS = 1000;
const POLL_GRACE_MS = 3000;
/** Empty polls are never more frequent than this. */
const POLL_INTERVAL_MIN_MS = 100;
const POP_PARTITIONS_MAX = 64;
const POP_MESSAGES_MAX = 10_000;
const OUTAGE_LOG_INTERVAL_MS = 60_000;

/** Returning completes the message, and throwing fails it. See also `Retry` and `DeadLetter`. */
export type Handler<T = unknown> = (job: Job<T>) => unknown;

export interface WorkerOptions {
  /** How many partitions are processed at once. Default: 1. */
  concurrency?: number;
  /** How many messages of each partition are popped at once. Default: 1. */
  prefetch?: number;
  /** The lease is renewed while handlers run. After a crash, other workers wait this long. Default: 30. */
  leaseSeconds?: number;
  /** Where a new group starts. Default: `earliest`. */
  from?: "earliest" | "latest" | Date;
  /** The group's filter, such as `headers.type = 'refund'`. The queue must exist. */
  where?: string;
}

/** The messages of one partition under one lease. It occupies a slot. */
class Lane {
  readonly messages: Message[] = [];
  /** Resolves once the lane may start no more messages. */
  readonly halted: Promise<void>;
  isHalted = false;
  /** The controller of the running handler's signal. */
  running: AbortController | undefined;
  #onHalt!: () => void;

  constructor() {
    this.halted = new Promise((resolve) => (this.#onHalt = resolve));
  }

  halt(): void {
    this.isHalted = true;
    this.#onHalt();
  }

  cancel(reason: string): void {
    this.halt();
    this.running?.abort(new DOMException(`the job was cancelled, because ${reason}`, "AbortError"));
  }
}

export class Worker<T = unknown> {
  readonly #transport: Transport;
  readonly #queue: string;
  readonly #group: string;
  readonly #handler: Handler<T>;
  readonly #concurrency: number;
  readonly #prefetch: number;
  readonly #leaseMs: number;
  readonly #query: Query;
  readonly #acks: Acks;
  readonly #onRun: (finished: Promise<void>) => void;
  readonly #lanes = new Set<Lane>();
  /** The newest lane of each partition, and when it and all earlier ones have ended. */
  readonly #partitions = new Map<string, { lane: Lane; free: Promise<unknown> }>();
  /** One for each lease that the worker holds. */
  readonly #tasks = new Set<Promise<void>>();
  readonly #stop = new AbortController();
  readonly #abandonPoll = new AbortController();
  #graceTimer: NodeJS.Timeout | undefined;
  #wake: (() => void) | undefined;
  #finished: Promise<void> | undefined;
  #expectsFilter: boolean;
  #error: Error | undefined;
  #outageLoggedAt = -Infinity;

  /** @internal */
  constructor(
    transport: Transport,
    queue: string,
    group: string,
    handler: Handler<T>,
    options: WorkerOptions,
    onRun: (finished: Promise<void>) => void,
  ) {
    const { concurrency = 1, prefetch = 1, leaseSeconds = 30, from = "earliest", where } = options;
    if (typeof handler !== "function") throw new InvalidError("invalid handler: use a function");
    segment("queue", queue);
    this.#transport = transport;
    this.#queue = queue;
    this.#group = text("group", group);
    this.#handler = handler;
    this.#onRun = onRun;
    this.#concurrency = integer("concurrency", concurrency, 1);
    this.#prefetch = integer("prefetch", prefetch, 1, POP_MESSAGES_MAX);
    this.#leaseMs = integer("leaseSeconds", leaseSeconds, 1, 86_400) * 1000;
    this.#expectsFilter = where !== undefined;
    const isMode = from === "earliest" || from === "latest";
    this.#query = {
      consumerGroup: group,
      perPartition: prefetch,
      leaseSeconds,
      where: where === undefined ? undefined : text("where", where),
      ...(isMode ? { subscriptionMode: from } : { subscriptionFrom: time("from", from) }),
    };
    this.#acks = new Acks(transport, group, {
      target: (slots) => (this.#isStopping ? undefined : this.#target(slots)),
      accept: (popped, requestedAt) => this.#accept(popped, requestedAt),
      failed: this.#reportOutage,
    });
  }

  /** Resolves when the worker has stopped. It outlasts any outage, and rejects only if the broker refuses the worker for good. */
  run(): Promise<void> {
    if (!this.#finished) {
      const running = detached(() => this.#run());
      this.#onRun(running);
      // A promise of its own, so that an error that the caller ignores is an unhandled rejection.
      this.#finished = running.then();
    }
    return this.#finished;
  }

  /** Lets running handlers finish, and releases the messages that have not begun. Await `run` for the end. */
  stop(): void {
    if (this.#isStopping) return;
    this.#stop.abort();
    this.#graceTimer = setTimeout(() => this.#abandonPoll.abort(), POLL_GRACE_MS).unref();
    for (const lane of this.#lanes) lane.halt();
    this.#wake?.();
  }

  get #isStopping(): boolean {
    return this.#stop.signal.aborted;
  }

  async #run(): Promise<void> {
    // Lets `run` register the worker with its client first.
    await Promise.resolve();
    while (!this.#isStopping) {
      const slots = this.#concurrency - this.#lanes.size;
      if (slots > 0) await this.#poll(slots);
      else await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    clearTimeout(this.#graceTimer);
    while (this.#tasks.size > 0) await Promise.all(this.#tasks);
    if (this.#error) throw this.#error;
  }

  #end(error: Error): void {
    this.#error ??= error;
    this.stop();
  }

  readonly #reportOutage = (reason: string): void => {
    if (now() - this.#outageLoggedAt < OUTAGE_LOG_INTERVAL_MS) return;
    this.#outageLoggedAt = now();
    this.#transport.log(`the worker of queue ${JSON.stringify(this.#queue)} is repeating a request: ${reason}`);
  };

  #target(slots: number, more?: Query): string {
    const partitions = Math.min(slots, POP_PARTITIONS_MAX);
    const batch = Math.min(partitions * this.#prefetch, POP_MESSAGES_MAX);
    return withQuery(encodeURIComponent(this.#queue), { ...this.#query, partitions, batch, ...more });
  }

  /** No other request pops for these slots meanwhile: an ack pops only for the slot that its own lane occupies. */
  async #poll(slots: number): Promise<void> {
    try {
      const { body, sentAt } = await this.#transport.send<Popped | undefined>({
        method: "GET",
        path: `/api/v1/pop/queue/${this.#target(slots, { wait: true, timeout: POLL_MS })}`,
        accepts: (body) => body === undefined || isPopped(body),
        attemptTimeoutMs: POLL_MS + this.#transport.settings.attemptTimeoutMs,
        deadline: () => Infinity,
        stop: this.#stop.signal,
        signal: this.#abandonPoll.signal,
        onFailure: this.#reportOutage,
      });
      if (body) this.#accept(body, sentAt);
      if (!body?.messages.length) await sleepUntil(sentAt + POLL_INTERVAL_MIN_MS);
    } catch (error) {
      // Only a stop ends the repetitions.
      if (!(error instanceof UnavailableError)) this.#end(error as Error);
    }
  }

  #accept({ leaseId, messages, filtered = false }: Popped, requestedAt: number): void {
    this.#expectsFilter ||= filtered;
    if (messages.length === 0) return;
    if (this.#expectsFilter && !filtered) {
      const advice = "delete the group, and create it with its filter";
      this.#end(new ConflictError(`the group has no filter, because it was deleted or the broker is too old: ${advice}`));
    }
    const lanes = new Map<string, Lane>();
    for (const message of messages) {
      if (!lanes.has(message.partition)) lanes.set(message.partition, new Lane());
      lanes.get(message.partition)!.messages.push(message);
    }
    const lease = new Lease(this.#transport, leaseId, this.#leaseMs, requestedAt, {
      lost: (reason) => lanes.forEach((lane) => lane.cancel(reason)),
      failed: this.#reportOutage,
    });
    const task = Promise.all([...lanes].map(([partition, lane]) => this.#occupy(partition, lane, lease)))
      .then((areReturned) => (areReturned.every(Boolean) ? lease.close() : lease.release()))
      .finally(() => this.#tasks.delete(task));
    this.#tasks.add(task);
  }

  /** Resolves to whether the partition has left the lease. */
  #occupy(partition: string, lane: Lane, lease: Lease): Promise<boolean> {
    const previous = this.#partitions.get(partition);
    // The broker has leased the partition again, so the previous lane has lost it, whether or not it knows yet.
    previous?.lane.cancel("its partition was leased again");
    if (this.#isStopping) lane.halt();
    this.#lanes.add(lane);
    const done = Promise.race([previous?.free, lane.halted])
      .then(() => this.#process(lane, lease))
      .finally(() => {
        this.#lanes.delete(lane);
        this.#wake?.();
      });
    const free = Promise.all([previous?.free, done]).then(() => {
      if (this.#partitions.get(partition)?.lane === lane) this.#partitions.delete(partition);
    });
    this.#partitions.set(partition, { lane, free });
    return done;
  }

  async #process(lane: Lane, lease: Lease): Promise<boolean> {
    for (const message of lane.messages) {
      if (lane.isHalted || !(await lease.confirm()) || lane.isHalted) return false;
      const writes: Writes = { pushes: [], keys: [], isClosed: false };
      let outcome = await this.#handle(lane, message, writes);
      if (!outcome) return false;
      const isLast = message === lane.messages.at(-1);
      let result: AckResult | undefined;
      try {
        if (outcome.status === "completed" && writes.pushes.length + writes.keys.length > 0) {
          const committed = await this.#acks.commit({ message, lease, outcome, freesSlot: isLast }, writes);
          if ("success" in committed) result = committed;
          else outcome = committed;
        }
        if (outcome.status === "failed") this.#report(message, `failed: ${outcome.error}`);
        result ??= await this.#acks.send({ message, lease, outcome, freesSlot: isLast || outcome.status !== "completed" });
      } catch (error) {
        if (error instanceof UnavailableError) this.#report(message, `was not acknowledged: ${error.message}`);
        else this.#end(error as Error);
        return false;
      }
      if (!result.success && !result.isRepeated) this.#report(message, `was not acknowledged: ${result.error}`);
      if (isLast || !result.success || outcome.status !== "completed") return result.success && result.leaseReleased;
    }
    return false;
  }

  /** Resolves to `undefined` if the handler was cancelled and has failed. */
  async #handle(lane: Lane, message: Message, writes: Writes): Promise<Outcome | undefined> {
    const controller = (lane.running = new AbortController());
    const { tracing } = this.#transport.settings;
    const job = new Job<T>(message, { queue: this.#queue, group: this.#group, tracing, controller, writes });
    const handle = async () => {
      const returned = await this.#handler.call(undefined, job);
      if (returned instanceof Retry || returned instanceof DeadLetter) throw returned;
    };
    try {
      await (tracing ? inConsumerSpan(job, handle) : handle());
      return { status: "completed" };
    } catch (error) {
      if (controller.signal.aborted) return void this.#report(message, `will be redelivered: ${describe(controller.signal.reason)}`);
      if (error instanceof Retry) return { status: "retry", delayMs: error.delayMs, delayKey: error.wholeKey || undefined };
      return failure(error, error instanceof DeadLetter ? "dlq" : "failed");
    } finally {
      writes.isClosed = true;
      lane.running = undefined;
    }
  }

  #report({ transactionId, partition }: Message, event: string): void {
    const [id, queue, name] = [transactionId, this.#queue, partition].map((name) => JSON.stringify(name));
    this.#transport.log(`message ${id} of queue ${queue}, partition ${name}, ${event}`);
  }
}

// The entry point of the library.

import { AckPool } from "./ack-pool.js";
import { type BatchOptions, finishingDraft } from "./batch-fields.js";
import { BatchHandle } from "./batch-handle.js";
import { Batch } from "./batch.js";
import { CancelWatch } from "./cancel-watch.js";
import { Commits } from "./commits.js";
import { Consumer, type Shared } from "./consumer.js";
import { DeadLetters } from "./dead-letters.js";
import { type Draft, draftOf, type EnqueueOptions, enqueuing, type JobItem, type RecurringOptions } from "./enqueue.js";
import { fromEnvironment } from "./environment.js";
import { InvalidError, NotFoundError } from "./errors.js";
import type { BatchHandler, Handler } from "./handler.js";
import { checkHandler, integer, json, type PushOptions, type Query, text, withQuery } from "./input.js";
import { JobHandle, type Origin } from "./job-handle.js";
import { JobReads } from "./job-reads.js";
import type { Job } from "./job.js";
import { timerName } from "./key-order.js";
import type { KeyBacklog, KeyLimits, KeyOptions, KeySettings, Purged, PurgeOptions } from "./keys.js";
import { changeLimits, configureKeys, keyBacklog, purgeKey, scopeOf, switchKey } from "./keys.js";
import type { JobDefinition, KindHandler } from "./kinds.js";
import { checkOptions } from "./known-options.js";
import { Kv } from "./kv.js";
import { Locks } from "./locks.js";
import { type ClientOptions, settingsOf } from "./options.js";
import { type MessageItem, pushing } from "./outgoing.js";
import { type EnqueueResult, ENQUEUES, type Pushed, PUSHES, type PushResult } from "./producer-routes.js";
import { Producer } from "./producer.js";
import { ProgressWriter } from "./progress.js";
import { checkQueueOptions, type QueueOptions } from "./queue-options.js";
import { findJob, type FindOptions, type JobReport, trace, type TraceOptions } from "./reports.js";
import { resultKey, Results } from "./results.js";
import { groupOf, type KindWorkerOptions, routerOf } from "./routes.js";
import { TIMER_MAX_MS } from "./time.js";
import { type LaterOptions, pushingLater, Timers } from "./timers.js";
import { having, Transport } from "./transport.js";
import { Turns } from "./turns.js";
import { planOf, Worker, type WorkerOptions } from "./worker.js";
import { type CommitOptions, Transaction } from "./writes.js";

/** Longer than an idle worker needs to stop. */
const CLOSE_HINT_MS = 5000;
const RESULT_OPTIONS = new Set(["timeoutMs"]);
const REQUEST_OPTIONS = new Set(["query", "body", "idempotent"]);

export interface RequestOptions {
  query?: Query;
  /** Encoded as JSON. */
  body?: unknown;
  /** Whether to repeat the request after an attempt that may have taken effect. Default: only a GET. */
  idempotent?: boolean;
}

/** What had become of a message when it was cancelled. */
export interface Cancellation {
  /** The groups that had completed it. */
  completedBy: string[];
  /** The groups that had it under a lease. A worker aborts its job's signal within 2 s, unless the job finishes first. */
  heldBy: string[];
}

export interface Committed {
  /** A handle for each call of the transaction's `enqueue`, in order. */
  jobs: JobHandle[];
}

/** What a handle knows about a job that the caller names. */
function originOf(call: string, source: { name: string; queue: string; group?: string } | string, id: string, options: { key?: string }): Origin {
  checkOptions(call, options, new Set(["key"]));
  const key = options.key === undefined ? undefined : text("key", options.key);
  const about = typeof source === "string" ? { queue: source } : { queue: source?.queue, kind: source?.name, group: source?.group };
  return { ...about, queue: text("queue", about.queue), id: text("id", id), key };
}

/** A connection to one broker or cluster. Share one client, so that concurrent calls can share requests. */
export class Client {
  readonly #transport: Transport;
  readonly #producer: Producer<MessageItem, PushResult, Pushed>;
  readonly #jobProducer: Producer<JobItem, EnqueueResult, Origin>;
  readonly #turns = new Turns();
  readonly #commits: Commits;
  readonly #results: Results;
  readonly #jobReads: JobReads;
  readonly #shared: Shared;
  /** The running workers, each with a promise of its end that never rejects. */
  readonly #workers = new Map<{ stop(): void }, Promise<unknown>>();
  /** The ends of calls that are not in a producer's buffer, or not yet. They never reject. */
  readonly #calls = new Set<Promise<void>>();
  #isClosing = false;
  #isClosed = false;
  readonly kv: Kv;
  readonly locks: Locks;
  readonly timers: Timers;
  readonly deadLetters: DeadLetters;

  /** `urls` is a list, or a string with commas. The client uses one until it fails. */
  constructor(urls: string | readonly string[], options: ClientOptions = {}) {
    this.#transport = new Transport(urls, settingsOf(options));
    this.#producer = new Producer(this.#transport, PUSHES);
    this.#jobProducer = new Producer(this.#transport, ENQUEUES);
    this.#commits = new Commits(this.#transport);
    this.#results = new Results(this.#transport);
    this.#jobReads = new JobReads(this.#transport);
    const transport = this.#transport;
    this.#shared = { transport, cancelWatch: new CancelWatch(transport), ackPool: new AckPool(transport), progress: new ProgressWriter(transport), commits: this.#commits };
    this.kv = new Kv(this.#transport, this.#commits);
    this.locks = new Locks(this.#transport);
    this.timers = new Timers(this.#transport, this.#commits);
    this.deadLetters = new DeadLetters(this.#transport);
  }

  /**
   * A client for `QUEEN_URL`, `QUEEN_TOKEN` and `QUEEN_CA_FILE`. The option `token` replaces the
   * second, and `tls.ca` or `fetch` the third.
   */
  static fromEnv(options: ClientOptions = {}): Client {
    return new Client(...fromEnvironment(options));
  }

  /** Resolves when the message is durable. A partition stores messages in the order of the calls, awaited or not. */
  push(queue: string, data: unknown, options: PushOptions = {}): Promise<Pushed> {
    try {
      if (this.#isClosed) throw new InvalidError("the client is closed");
      const { settings } = this.#transport;
      const pushed = pushing(settings, queue, data, options, (item) => this.#producer.push(item, options.signal), true);
      return settings.pushMiddleware.length === 0 ? pushed : this.#track(pushed);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  /**
   * Stores a job of a kind, in shared requests and in order, as `push` does. A queue that does not exist is created with the preset `jobs`.
   * `signal` withdraws the job, unless it has been sent.
   */
  async enqueue<Payload, Result, Data>(definition: JobDefinition<Payload, Result, Data>, payload: NoInfer<Payload>, options: EnqueueOptions & { signal?: AbortSignal } = {}): Promise<JobHandle<Result>> {
    return this.#handle(await this.#store(draftOf(this.#transport.settings, "enqueue", definition, payload, options), options.signal));
  }

  /** Enqueues a job at each occurrence of a cron schedule. Resolves to the key of its timer, for `timers.run` and `timers.cancel`. */
  async schedule<Payload, Result, Data>(definition: JobDefinition<Payload, Result, Data>, payload: NoInfer<Payload>, options: RecurringOptions): Promise<string> {
    return (await this.#store(draftOf(this.#transport.settings, "schedule", definition, payload, options))).timerKey!;
  }

  #store(draft: Draft, signal?: AbortSignal): Promise<Origin> {
    if (this.#isClosed) throw new InvalidError("the client is closed");
    let buffered: Promise<Origin> | undefined;
    const add = (item: JobItem): Promise<Origin> => (buffered = this.#jobProducer.push(item, signal));
    const outcome = this.#turns.take(draft.fields.queue, draft.validation, () => enqueuing(this.#transport.settings, draft, add, true));
    // `close` waits for the buffer anyway.
    return outcome === buffered ? outcome : this.#track(outcome);
  }

  #handle<Result>(origin: Origin): JobHandle<Result> {
    return new JobHandle(this.#transport, this.#jobReads, origin);
  }

  /** A job by its ID, also one that another process has enqueued. With the name of a queue, it matches any kind. `key` shortens the search. It sends nothing. */
  job<Payload, Result, Data>(source: JobDefinition<Payload, Result, Data> | string, id: string, options: { key?: string } = {}): JobHandle<Result> {
    return this.#handle(originOf("job", source, id, options));
  }

  /**
   * Opens a batch, calls `fill` to add its parts, and then seals it. When every part has ended, the broker enqueues one job of this
   * kind, which has `job.batch`. If `fill` fails, the batch stays open, and a second call with the same IDs completes it.
   * It rejects with a `ConflictError` whose `code` is `batch_ended` if the batch is cancelled, erased or at its deadline meanwhile.
   */
  async batch<Payload, Result, Data>(definition: JobDefinition<Payload, Result, Data>, payload: NoInfer<Payload>, options: BatchOptions, fill: (batch: Batch<Result>) => unknown): Promise<Batch<Result>> {
    if (this.#isClosed) throw new InvalidError("the client is closed");
    const draft = finishingDraft(this.#transport.settings, definition, payload, options, fill);
    return this.#track(Batch.run(this.#transport, this.#jobReads, draft, options, fill));
  }

  /** A batch by the kind and ID of its finishing job, and its `key` if the kind has one. It sends nothing. */
  batchOf<Payload, Result, Data>(definition: JobDefinition<Payload, Result, Data>, id: string, options: { key?: string } = {}): BatchHandle<Result> {
    text("definition's name", definition?.name);
    return new BatchHandle(this.#transport, this.#jobReads, originOf("batchOf", definition, id, options));
  }

  /**
   * Stores a message that is pushed after a delay or at a time. Resolves to the key of its timer,
   * for `timers.cancel`. Without `transactionId` and `debounce`, the message's ID is the part of
   * the key after its last slash.
   */
  async pushLater(queue: string, data: unknown, options: LaterOptions): Promise<string> {
    const send = (timer: string, key: string, target: string): Promise<string> =>
      this.#commits.write("timers", timerName(target, key), timer).then(() => key);
    return this.#track(pushingLater(this.#transport.settings, queue, data, options, send));
  }

  /**
   * Waits for what the group's handler returns for a message. The worker needs `resultTtlSeconds`. It rejects with a
   * `JobFailedError` for a dead letter or a cancelled job, and with a `NoResultError` after `timeoutMs`, by default a minute.
   * With only a `messageId`, it learns of a failure only if the worker has stored that.
   */
  async result<T = unknown>(pushed: { messageId: string } | Pushed, group: string, options: { timeoutMs?: number } = {}): Promise<T> {
    checkOptions("result", options, RESULT_OPTIONS);
    const key = resultKey(text("group", group), text("messageId", pushed?.messageId));
    const { queue, partition, offset } = pushed as Partial<Pushed>;
    const place = queue && partition && offset !== undefined ? { queue, partition, offset, messageId: pushed.messageId, consumerGroup: group } : undefined;
    return (await this.#results.wait(key, place, integer("timeoutMs", options.timeoutMs ?? 60_000, 1, TIMER_MAX_MS))) as T;
  }

  /**
   * Reports what has happened to each job with this ID. An empty list means that the job was never
   * pushed, or is no longer stored.
   */
  findJob(queue: string, transactionId: string, options: FindOptions = {}): Promise<JobReport[]> {
    return findJob(this.#transport, queue, transactionId, options);
  }

  /**
   * Adds an entry to the job's timeline now, and resolves to whether it was recorded. A failure is
   * only logged, so that it cannot fail the job.
   */
  trace(job: Job, eventType: string, data?: unknown, options: TraceOptions = {}): Promise<boolean> {
    return this.#track(trace(this.#transport, job, eventType, data, options));
  }

  /** Cancels a message for all groups. Resolves to `null` if the partition retains no message with this ID. */
  async cancel(queue: string, partition: string, transactionId: string): Promise<Cancellation | null> {
    const place = { queue: text("queue", queue), partition: text("partition", partition) };
    const body = JSON.stringify({ ...place, transactionId: text("transactionId", transactionId) });
    try {
      const reply = await this.#transport.send<Cancellation>({ path: "/api/v1/cancel", body, accepts: having("heldBy") });
      return { completedBy: reply.body.completedBy, heldBy: reply.body.heldBy };
    } catch (error) {
      if (error instanceof NotFoundError && error.code === "message_not_found") return null;
      throw error;
    }
  }

  /** Starts collecting writes for `commit`. */
  transaction(): Transaction {
    return new Transaction(this.#transport.settings, this.#transport);
  }

  /**
   * Applies all writes once, or none. It rejects with a `ConflictError` if a condition fails or a
   * plain push is a duplicate. A second call applies them again, unless both have one `idempotencyKey`.
   */
  async commit(transaction: Transaction, options: CommitOptions = {}): Promise<Committed> {
    if (this.#isClosed) throw new InvalidError("the client is closed");
    const origins = await this.#track(Transaction.commit(this.#transport, this.#commits, transaction, options));
    return { jobs: origins.map((origin) => this.#handle(origin)) };
  }

  /** Changes the separator, the share, or the limits of each key that does not set its own. */
  async configureKeys(queue: string, changes: KeySettings & KeyOptions): Promise<void> {
    return configureKeys(this.#transport, queue, { ...changes });
  }

  /** Changes the given limits of a key. The queue's limits need a separator. */
  async limitKey(queue: string, key: string, changes: KeyLimits & KeyOptions): Promise<void> {
    const { group, ...limits } = { ...changes };
    return changeLimits(this.#transport, scopeOf(queue, key, { group }), limits);
  }

  /** Removes a key's own limits. Those for every key then apply to it. */
  async unlimitKey(queue: string, key: string, options: KeyOptions = {}): Promise<void> {
    return changeLimits(this.#transport, scopeOf(queue, key, options), null);
  }

  /** Stops the deliveries of a key. Pushes and running jobs continue. */
  async pauseKey(queue: string, key: string, options: KeyOptions = {}): Promise<void> {
    return switchKey(this.#transport, "pause", scopeOf(queue, key, options));
  }

  /** Ends the pause that has the same arguments. */
  async resumeKey(queue: string, key: string, options: KeyOptions = {}): Promise<void> {
    return switchKey(this.#transport, "resume", scopeOf(queue, key, options));
  }

  /** Removes a key's messages for all groups, but not its dead letters. Its timers stay by default. */
  async purgeKey(queue: string, key: string, options: PurgeOptions = {}): Promise<Purged> {
    return purgeKey(this.#transport, scopeOf(queue, key, {}), options);
  }

  /** Reads a key's backlog in one group, or else in the slowest. */
  async keyBacklog(queue: string, key: string, options: KeyOptions = {}): Promise<KeyBacklog> {
    return keyBacklog(this.#transport, scopeOf(queue, key, options));
  }

  /** Resolves when the buffers of pushes and enqueues have room. A producer that does not await each call awaits this, to bound its memory. */
  async ready(): Promise<void> {
    await this.#turns.settled();
    await Promise.all([this.#producer.ready(), this.#jobProducer.ready()]);
  }

  /** Creates a worker for a consumer group. It starts when `run` is called. */
  worker<T = unknown>(queue: string, group: string, handler: Handler<T>, options: WorkerOptions = {}): Worker<T> {
    checkHandler(handler);
    return this.#worker([new Consumer(this.#shared, planOf(queue, group, options, false), handler)]);
  }

  /** Creates a worker whose handler takes up to `prefetch` consecutive jobs of one partition. */
  batchWorker<T = unknown>(queue: string, group: string, handler: BatchHandler<T>, options: WorkerOptions = {}): Worker<T> {
    checkHandler(handler);
    return this.#worker([new Consumer(this.#shared, planOf(queue, group, options, true), handler)]);
  }

  /**
   * Creates a worker for the queues of these kinds, each with all the options, and with the group that its kinds name.
   * A job of another kind is returned for 5 s, which uses no attempt.
   */
  workerFor(handlers: readonly KindHandler[], options?: KindWorkerOptions): Worker;
  /** Uses this group for every queue, whatever the kinds name. */
  workerFor(group: string, handlers: readonly KindHandler[], options?: KindWorkerOptions): Worker;
  workerFor(first: string | readonly KindHandler[], second?: readonly KindHandler[] | KindWorkerOptions, third?: KindWorkerOptions): Worker {
    if (Array.isArray(first)) return this.#workerFor(undefined, first, second as KindWorkerOptions | undefined);
    return this.#workerFor(text("group", first), second as readonly KindHandler[], third);
  }

  #workerFor(group: string | undefined, handlers: readonly KindHandler[], options: KindWorkerOptions = {}): Worker {
    if (!handlers?.length || !handlers.every((handler) => handler?.run)) throw new InvalidError("invalid handlers: use a list of definition.handle(fn)");
    const common = { ...options, skip: undefined, withoutKind: undefined };
    const consumerOf = (queue: string): Consumer<unknown> => {
      const router = routerOf(queue, handlers, options, this.#transport.settings);
      return new Consumer(this.#shared, planOf(queue, group ?? groupOf(queue, handlers), common, false, router), router.run);
    };
    return this.#worker([...new Set(handlers.map(({ queue }) => queue))].map(consumerOf));
  }

  #worker<T>(consumers: Consumer<T>[]): Worker<T> {
    const started = (finished: Promise<void>) => {
      if (this.#isClosing) worker.stop();
      const forget = () => this.#workers.delete(worker);
      this.#workers.set(worker, finished.then(forget, forget));
    };
    const worker: Worker<T> = new Worker({ started, drained: () => this.#drained() }, consumers);
    return worker;
  }

  /**
   * Creates a queue, or changes the given options of it. An unknown option is invalid, and so is a
   * retention without `retentionEnabled`.
   */
  async configure(queue: string, options: QueueOptions = {}): Promise<void> {
    await checkQueueOptions(this.#transport, queue, options);
    const body = json("options", { queue: text("queue", queue), options });
    await this.#transport.send({ path: "/api/v1/configure", body, accepts: having("configured") });
  }

  /** Calls any route that responds with JSON, such as `/api/v1/resources/queues`. A 204 resolves to `undefined`. */
  async request<T = unknown>(method: "GET" | "POST" | "PUT" | "PATCH" | "DELETE", path: string, options: RequestOptions = {}): Promise<T> {
    checkOptions("request", options, REQUEST_OPTIONS);
    const { query = {}, idempotent = method === "GET" } = options;
    if (!["GET", "POST", "PUT", "PATCH", "DELETE"].includes(method)) {
      throw new InvalidError(`invalid method ${method}: use GET, POST, PUT, PATCH or DELETE`);
    }
    if (!text("path", path).startsWith("/")) throw new InvalidError(`invalid path ${JSON.stringify(path)}: start it with "/"`);
    if (method === "GET" && options.body !== undefined) throw new InvalidError("a GET request cannot have a body");
    const body = options.body === undefined ? undefined : json("body", options.body);
    const repeat = idempotent ? "always" : "unsent";
    return (await this.#transport.send<T>({ method, path: withQuery(path.replace(/[^!-~]+/g, encodeURIComponent), query), body, accepts: () => true, repeat })).body;
  }

  /** Stops the client's workers, and waits for them, for the buffered pushes and enqueues, and for calls of `batch`. A handler must therefore not await it. */
  async close(): Promise<void> {
    this.#isClosing = true;
    for (const worker of this.#workers.keys()) worker.stop();
    // Running handlers may still push.
    if (this.#workers.size > 0) {
      const hint = "close() is waiting for handlers; a handler must call its worker's stop() instead of awaiting close()";
      const timer = setTimeout(() => this.#transport.log(hint), CLOSE_HINT_MS);
      await Promise.all(this.#workers.values());
      clearTimeout(timer);
    }
    this.#isClosed = true;
    await this.#drained();
    this.locks.close();
    this.#transport.closeConnections();
  }

  /** Returns a promise of its own, so that a failure that the caller ignores is an unhandled rejection. */
  #track<T>(call: Promise<T>): Promise<T> {
    const forget = () => void this.#calls.delete(ended);
    const ended: Promise<void> = call.then(forget, forget);
    this.#calls.add(ended);
    return call.then();
  }

  async #drained(): Promise<void> {
    await Promise.all(this.#calls);
    await Promise.all([this.#producer.drained(), this.#jobProducer.drained()]);
  }
}

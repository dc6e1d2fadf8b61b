// The entry point of the library.

import { DeadLetters } from "./dead-letters.js";
import { InvalidError } from "./errors.js";
import { json, pushItem, type PushOptions, type Query, text, withQuery } from "./input.js";
import { Kv } from "./kv.js";
import { Locks } from "./locks.js";
import { type ClientOptions, type QueueOptions, settingsOf } from "./options.js";
import { Producer, type Pushed } from "./producer.js";
import { Timers } from "./timers.js";
import { having, Transport } from "./transport.js";
import { type Handler, Worker, type WorkerOptions } from "./worker.js";

/** Longer than an idle worker needs to stop. */
const CLOSE_HINT_MS = 5000;

export interface RequestOptions {
  query?: Query;
  /** Encoded as JSON. */
  body?: unknown;
  /** Whether to repeat the request after an attempt that may have taken effect. Default: only a GET. */
  idempotent?: boolean;
}

/** A connection to one broker or cluster. Share one client, so that concurrent calls can share requests. */
export class Client {
  readonly #transport: Transport;
  readonly #producer: Producer;
  /** The running workers, each with a promise of its end that never rejects. */
  readonly #workers = new Map<{ stop(): void }, Promise<unknown>>();
  #isClosing = false;
  #isClosed = false;
  readonly kv: Kv;
  readonly locks: Locks;
  readonly timers: Timers;
  readonly deadLetters: DeadLetters;

  /** The client uses one of the URLs until it fails, and then the next. */
  constructor(urls: string | readonly string[], options: ClientOptions = {}) {
    this.#transport = new Transport(urls, settingsOf(options));
    this.#producer = new Producer(this.#transport);
    this.kv = new Kv(this.#transport);
    this.locks = new Locks(this.#transport);
    this.timers = new Timers(this.#transport);
    this.deadLetters = new DeadLetters(this.#transport);
  }

  /** Resolves when the message is durable. A partition stores messages in the order of the calls, awaited or not. */
  async push(queue: string, data: unknown, options: PushOptions = {}): Promise<Pushed> {
    if (this.#isClosed) throw new InvalidError("the client is closed");
    return this.#producer.push(pushItem(queue, data, options, this.#transport.settings.tracing));
  }

  /** Resolves when the push buffer has room. A producer that does not await each push awaits this, to bound its memory. */
  ready(): Promise<void> {
    return this.#producer.ready();
  }

  /** Creates a worker for a consumer group. It starts when `run` is called. */
  worker<T = unknown>(queue: string, group: string, handler: Handler<T>, options: WorkerOptions = {}): Worker<T> {
    const worker: Worker<T> = new Worker(this.#transport, queue, group, handler, options, (finished) => {
      if (this.#isClosing) worker.stop();
      const forget = () => this.#workers.delete(worker);
      this.#workers.set(worker, finished.then(forget, forget));
    });
    return worker;
  }

  /** Creates a queue, or changes the given options of it. */
  async configure(queue: string, options: QueueOptions = {}): Promise<void> {
    for (const [name, value] of Object.entries(options)) {
      // JSON would turn it into null, which resets the option.
      if (typeof value === "number" && !Number.isFinite(value)) throw new InvalidError(`invalid ${name} ${value}: use a finite number`);
    }
    const body = json("options", { queue: text("queue", queue), options });
    await this.#transport.send({ path: "/api/v1/configure", body, accepts: having("configured") });
  }

  /** Calls any route that responds with JSON, such as `/api/v1/resources/queues`. A 204 resolves to `undefined`. */
  async request<T = unknown>(method: "GET" | "POST" | "PUT" | "DELETE", path: string, options: RequestOptions = {}): Promise<T> {
    const { query = {}, idempotent = method === "GET" } = options;
    if (!["GET", "POST", "PUT", "DELETE"].includes(method)) {
      throw new InvalidError(`invalid method ${method}: use GET, POST, PUT or DELETE`);
    }
    if (!text("path", path).startsWith("/")) throw new InvalidError(`invalid path ${JSON.stringify(path)}: start it with "/"`);
    if (method === "GET" && options.body !== undefined) throw new InvalidError("a GET request cannot have a body");
    const body = options.body === undefined ? undefined : json("body", options.body);
    const repeat = idempotent ? "always" : "unsent";
    return (await this.#transport.send<T>({ method, path: withQuery(path, query), body, accepts: () => true, repeat })).body;
  }

  /** Stops the client's workers, and waits for them and for the buffered pushes. A handler must therefore not await it. */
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
    await this.#producer.drained();
  }
}

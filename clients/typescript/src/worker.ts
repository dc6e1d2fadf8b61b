// The worker that an application creates, runs and stops.

import { type Consumer, type Plan, POP_MESSAGES_MAX, type Router } from "./consumer.js";
import { InvalidError } from "./errors.js";
import { integer, segment, text, time, withQuery } from "./input.js";
import { checkOptions } from "./known-options.js";
import { detached } from "./tracing.js";

const OPTIONS = new Set([
  ...["concurrency", "prefetch", "leaseSeconds", "from", "where", "timeLimitMs", "resultTtlSeconds", "pipelineAcks"],
  ...["pollTimeoutMs", "stopTimeoutMs", "spareLeases"],
]);
const BATCH_PREFETCH = 100;
const EXIT_CODES = { SIGINT: 130, SIGTERM: 143 };
/** The time for the code after `serve`, if what a stop timeout has left keeps the process alive. */
const EXIT_DELAY_MS = 2000;

/** The calls of `run` and `serve` in this process that have not ended. */
let activeCalls = 0;

type Signal = keyof typeof EXIT_CODES;
/** The workers that serve share one listener for each signal, because Node.js warns of more than ten. */
const signalled = new Set<(name: Signal) => void>();
const signalAll = (name: Signal): void => signalled.forEach((onSignal) => onSignal(name));

export interface WorkerOptions {
  /** How many jobs run at once. An ordered partition runs one. Default: 1. */
  concurrency?: number;
  /** How many messages of each partition are popped at once. Default: 1, or 100 with `pipelineAcks` and for a batch worker. */
  prefetch?: number;
  /** Starts the next message of a partition before the previous one's ack. A crash then repeats more. Default: false. */
  pipelineAcks?: boolean;
  /** With short jobs and a `prefetch` of 1, the worker leases a few more than it runs. A crash repeats those too. Default: true. */
  spareLeases?: boolean;
  /** The lease is renewed while handlers run. After a crash, other workers wait this long. Default: 30. */
  leaseSeconds?: number;
  /** Where a new group starts. Default: `earliest`, but a name that looks like a misspelling is then refused. */
  from?: "earliest" | "latest" | Date;
  /** The group's filter, such as `headers.type = 'refund'`. The queue must exist. */
  where?: string;
  /** After this time the job's signal is aborted, and its message fails. A kind can have its own. Default: no limit. */
  timeLimitMs?: number;
  /** Stores what the handler returns for this long, for `client.result`. Default: it is not stored. */
  resultTtlSeconds?: number;
  /** The longest wait of a long poll. Keep it below the read timeout of any proxy. Default: 3,000. */
  pollTimeoutMs?: number;
  /** This long into a stop, the jobs' signals are aborted. The worker ends within 4 s more. Default: no limit. */
  stopTimeoutMs?: number;
}

/** What a worker needs from its client. @internal */
export interface Host {
  started(finished: Promise<void>): void;
  drained(): Promise<void>;
}

/** @internal */
export function planOf(queue: string, group: string, options: WorkerOptions, isBatch: boolean, router?: Router): Plan {
  checkOptions("worker", options, OPTIONS);
  const { concurrency = 1, leaseSeconds = 30, from = "earliest", where, timeLimitMs, resultTtlSeconds, pipelineAcks = false } = options;
  const { prefetch = isBatch || pipelineAcks ? BATCH_PREFETCH : 1, spareLeases = true } = options;
  if (typeof spareLeases !== "boolean") throw new InvalidError("invalid spareLeases: use true or false");
  if (typeof pipelineAcks !== "boolean") throw new InvalidError("invalid pipelineAcks: use true or false");
  if (isBatch && resultTtlSeconds !== undefined) throw new InvalidError("a batch worker stores no results: remove resultTtlSeconds, or use a worker");
  if (resultTtlSeconds !== undefined) integer("resultTtlSeconds", resultTtlSeconds, 1);
  const query = {
    consumerGroup: text("group", group),
    perPartition: integer("prefetch", prefetch, 1, POP_MESSAGES_MAX),
    leaseSeconds: integer("leaseSeconds", leaseSeconds, 1, 86_400),
    where: where === undefined ? undefined : text("where", where),
    ...(from === "earliest" || from === "latest" ? { subscriptionMode: from } : { subscriptionFrom: time("from", from) }),
  };
  return {
    queue,
    group,
    target: withQuery(segment("queue", queue), query),
    concurrency: integer("concurrency", concurrency, 1),
    prefetch,
    separatesJobs: prefetch === 1,
    isBatch,
    pipelineAcks,
    spareLeases: spareLeases && prefetch === 1,
    leaseMs: leaseSeconds * 1000,
    checksGroup: options.from === undefined,
    isFiltered: where !== undefined,
    pollTimeoutMs: integer("pollTimeoutMs", options.pollTimeoutMs ?? 3000, 1),
    stopTimeoutMs: options.stopTimeoutMs === undefined ? undefined : integer("stopTimeoutMs", options.stopTimeoutMs, 0),
    timeLimitMs: timeLimitMs === undefined ? undefined : integer("timeLimitMs", timeLimitMs, 1),
    router: router ?? { bypass: () => undefined, resultTtlSeconds: () => resultTtlSeconds, timeLimitMs: () => timeLimitMs, timeLimitMinMs: timeLimitMs ?? Infinity },
  };
}

export class Worker<T = unknown> {
  readonly #host: Host;
  /** One for each queue. */
  readonly #consumers: Consumer<T>[];
  #finished: Promise<void> | undefined;

  /** @internal */
  constructor(host: Host, consumers: Consumer<T>[]) {
    this.#host = host;
    this.#consumers = consumers;
  }

  /** Resolves when the worker has stopped. It outlasts any outage, and rejects only if the broker refuses the worker for good. */
  run(): Promise<void> {
    if (!this.#finished) {
      const running = detached(() => this.#runAll());
      this.#host.started(running);
      activeCalls += 1;
      // A promise of its own, so that an error that the caller ignores is an unhandled rejection.
      this.#finished = running.finally(() => (activeCalls -= 1));
    }
    return this.#finished;
  }

  /** The end of one consumer stops the others. */
  async #runAll(): Promise<void> {
    const runs = this.#consumers.map((consumer) => consumer.run().finally(() => this.stop()));
    await Promise.allSettled(runs);
    await Promise.all(runs);
  }

  /** Runs until SIGTERM or SIGINT, stops gracefully, and waits for the buffered pushes. A second signal exits the process. */
  async serve(): Promise<void> {
    let exitCode: number | undefined;
    const onSignal = (name: Signal) => {
      if (exitCode) process.exit(EXIT_CODES[name]);
      exitCode = EXIT_CODES[name];
      this.stop();
    };
    activeCalls += 1;
    if (signalled.size === 0) for (const name of Object.keys(EXIT_CODES)) process.on(name, signalAll);
    signalled.add(onSignal);
    try {
      await this.run();
    } finally {
      await this.#host.drained();
      signalled.delete(onSignal);
      if (signalled.size === 0) for (const name of Object.keys(EXIT_CODES)) process.off(name, signalAll);
      activeCalls -= 1;
      // A handler must not outlive its lease, which is no longer renewed.
      if (exitCode && this.#consumers.some((consumer) => consumer.hasLeftWork)) setInterval(() => activeCalls === 0 && process.exit(exitCode), EXIT_DELAY_MS).unref();
    }
  }

  /** Lets running handlers finish, and releases the messages that have not begun. Await `run` for the end. */
  stop(): void {
    for (const consumer of this.#consumers) consumer.stop();
  }
}

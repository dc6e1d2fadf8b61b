// Asks the broker what an enqueue must know first: its queue's separator. That request also creates the queue.

import { copy, ForbiddenError, InvalidError, type QueenError } from "./errors.js";
import { now } from "./time.js";
import { having, type Transport } from "./transport.js";

const SEPARATOR_TTL_MS = 60_000;

/** `partition` is the name within the key. `validation` is set for an asynchronous schema. @internal */
export type Destination = { queue: string; key: string | undefined; partition: string; validation: Promise<unknown> | undefined };
/** `line` resolves when all jobs that wait have been passed on, and never rejects. */
type QueueState = { separator: string | null; expiresAt: number; request?: Promise<void>; line?: Promise<void> };

/** @internal */
export class Preflight {
  readonly #queues = new Map<string, QueueState>();

  /** Without a transport, as in a unit test, every queue has the separator "/". */
  constructor(readonly transport?: Transport) {}

  /** The job's whole partition, or `undefined` if it needs `inTurn`. */
  partitionNow(job: Destination): string | undefined {
    const state = this.#stateOf(job);
    return !job.validation && !state.line && isUsable(state, job) ? partitionWith(state.separator, job) : undefined;
  }

  /** Calls `pass` with the job's whole partition, after it has been called for the queue's earlier jobs. */
  inTurn<T>(job: Destination, pass: (partition: string) => T): Promise<T> {
    const state = this.#stateOf(job);
    const ready = Promise.all([isUsable(state, job) || this.#refresh(state, job), job.validation]);
    // The wrapper keeps the next job from waiting until this one is durable.
    const passed = Promise.allSettled([state.line, ready]).then(() => ready).then(() => ({ outcome: pass(partitionWith(state.separator, job)) }));
    const leave = (): void => void (state.line === line && (state.line = undefined));
    const line: Promise<void> = (state.line = passed.then(leave, leave));
    return passed.then(({ outcome }) => outcome);
  }

  /** Resolves when the jobs that wait now have been passed on. */
  async settled(): Promise<void> {
    for (const { line } of this.#queues.values()) if (line) await line;
  }

  #stateOf({ queue }: Destination): QueueState {
    if (!this.#queues.has(queue)) this.#queues.set(queue, { separator: "/", expiresAt: this.transport ? 0 : Infinity });
    return this.#queues.get(queue)!;
  }

  async #refresh(state: QueueState, { queue, key, partition }: Destination): Promise<void> {
    const body = JSON.stringify({ queue, partition: key === undefined ? partition : `${key}/${partition}` });
    const ask = async (): Promise<void> => {
      const { separator } = (await this.transport!.send<QueueState>({ path: "/api/v1/jobs/prepare", body, accepts: having("separator") })).body;
      Object.assign(state, { separator, expiresAt: now() + SEPARATOR_TTL_MS });
    };
    // A shared request can be forbidden because of another job's partition.
    const shared = state.request?.catch((error: Error) => (error instanceof ForbiddenError ? ask() : Promise.reject(error)));
    // Whatever became of the request, the job has not been sent.
    await (shared ?? (state.request = ask().finally(() => (state.request = undefined)))).catch((error: QueenError) => Promise.reject(copy(error, false)));
  }
}

/** A key is refused only after a fresh response, because the queue may have been given a separator. */
function isUsable({ separator, expiresAt }: QueueState, { key }: Destination): boolean {
  return now() < expiresAt && (separator !== null || key === undefined);
}

function partitionWith(separator: string | null, { queue, key, partition }: Destination): string {
  if (key === undefined) return partition;
  if (separator === null) throw new InvalidError(`the queue ${JSON.stringify(queue)} has no separator: set one with configureKeys, or remove the key`);
  if (key.includes(separator)) throw new InvalidError(`invalid key ${JSON.stringify(key)}: it cannot contain ${JSON.stringify(separator)}, which ends a key`);
  return key + separator + partition;
}

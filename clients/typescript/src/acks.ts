// Sends a worker's acks. Concurrent acks share a request, which also pops for the slots that they free.

import { describe, InvalidError, NotFoundError, type QueenError, UnauthorizedError, UnavailableError } from "./errors.js";
import type { Message, Writes } from "./job.js";
import type { Lease } from "./lease.js";
import { requestsMax } from "./producer.js";
import { coalesced, now } from "./time.js";
import { isTransactionResult, type TransactionResult } from "./transaction.js";
import { type Call, isObject, listOf, type Reply, type Transport } from "./transport.js";

/** The broker keeps no more of an error. */
const ERROR_LENGTH_MAX = 8192;

export interface Popped {
  leaseId: string;
  messages: Message[];
  filtered?: boolean;
}

export function isPopped(body: unknown): boolean {
  return isObject(body) && Array.isArray(body.messages) && "leaseId" in body;
}

export interface Outcome {
  status: "completed" | "failed" | "retry" | "dlq";
  error?: string;
  delayMs?: number;
  delayKey?: boolean;
}

export function failure(error: unknown, status: "failed" | "dlq" = "failed"): Outcome {
  return { status, error: describe(error).slice(0, ERROR_LENGTH_MAX).toWellFormed() };
}

export interface Ack {
  message: Message;
  lease: Lease;
  outcome: Outcome;
  /** Whether the partition's slot is free afterwards. */
  freesSlot: boolean;
}

export interface AckResult {
  success: boolean;
  error?: string | null;
  leaseReleased: boolean;
  /** If true, a rejection may only mean that an earlier attempt has succeeded. */
  isRepeated: boolean;
}

/** The worker's side of an ack that pops. */
export interface Refill {
  /** The queue and query of a pop for so many slots, or `undefined` if the worker takes no more messages. */
  target(slots: number): string | undefined;
  accept(popped: Popped, requestedAt: number): void;
  failed: (reason: string) => void;
}

interface Entry extends Ack {
  resolve(result: AckResult): void;
  reject(error: unknown): void;
}

export class Acks {
  readonly #transport: Transport;
  readonly #group: string;
  readonly #refill: Refill;
  readonly #queue: Entry[] = [];
  readonly #dispatchSoon = coalesced(() => this.#dispatch());
  #requests = 0;
  #canPop = true;

  constructor(transport: Transport, group: string, refill: Refill) {
    this.#transport = transport;
    this.#group = group;
    this.#refill = refill;
  }

  send(ack: Ack): Promise<AckResult> {
    return new Promise((resolve, reject) => {
      this.#queue.push({ ...ack, resolve, reject });
      this.#dispatchSoon();
    });
  }

  /**
   * Commits writes with an ack. Resolves to a failure if they were refused for another reason than the lease.
   *
   * The lease makes a repetition harmless. An idempotency key would also make the leader keep each outcome for an hour.
   */
  async commit(ack: Ack, { pushes, keys }: Writes): Promise<AckResult | Outcome> {
    const operations = [JSON.stringify({ type: "ack", ...this.#fields(ack) })];
    if (pushes.length > 0) operations.push(`{"type":"push","items":[${pushes.join(",")}]}`);
    const body = `{"operations":[${operations.join(",")}],"kv":[${keys.join(",")}]}`;
    try {
      const call = { path: "/api/v1/transaction", body, accepts: isTransactionResult };
      const { body: result, isRepeated } = await this.#sendAndPop<TransactionResult>("transaction", call, [ack]);
      if (!result.success && result.reason !== "rejected_ack") return failure(result.error);
      return { success: result.success, error: result.error, leaseReleased: result.success && ack.freesSlot, isRepeated };
    } catch (error) {
      if (error instanceof UnavailableError || error instanceof UnauthorizedError) throw error;
      // No message is at fault, so none may use up its retries.
      if ((error as QueenError).code === "cluster_version") throw error;
      return failure(error);
    }
  }

  #fields({ message: { transactionId, partitionId }, lease, outcome }: Ack): object {
    return { transactionId, partitionId, leaseId: lease.id, consumerGroup: this.#group, ...outcome };
  }

  #dispatch(): void {
    const { batchSize } = this.#transport.settings;
    while (this.#queue.length > 0 && this.#requests < requestsMax(batchSize)) {
      this.#requests += 1;
      void this.#settle(this.#queue.splice(0, batchSize)).finally(() => {
        this.#requests -= 1;
        this.#dispatchSoon();
      });
    }
  }

  async #settle(entries: Entry[]): Promise<void> {
    const body = JSON.stringify({ consumerGroup: this.#group, acknowledgments: entries.map((entry) => this.#fields(entry)) });
    try {
      const call = { path: "/api/v1/ack/batch", body, accepts: listOf(entries.length, "success") };
      const { body: results, isRepeated } = await this.#sendAndPop<AckResult[]>("ack", call, entries);
      entries.forEach((entry, index) => entry.resolve({ ...results[index]!, isRepeated }));
    } catch (error) {
      if (!(error instanceof InvalidError) || entries.length === 1) return entries.forEach((entry) => entry.reject(error));
      await this.#settle(entries.slice(0, entries.length >> 1));
      await this.#settle(entries.slice(entries.length >> 1));
    }
  }

  /** Only the first attempt pops, because each repetition could lease more. */
  async #sendAndPop<T>(route: "ack" | "transaction", plain: Call, acks: Ack[]): Promise<Reply<T>> {
    const end = now() + this.#transport.settings.timeoutMs;
    const deadline = () => acks.reduce((latest, ack) => Math.max(latest, ack.lease.expiry), end);
    const call = { ...plain, deadline, onFailure: this.#refill.failed };
    const slots = acks.filter((ack) => ack.freesSlot).length;
    const target = this.#canPop && slots > 0 ? this.#refill.target(slots) : undefined;
    let isRepeated = false;
    if (target !== undefined) {
      const accepts = (body: unknown) => isObject(body) && call.accepts(body.result) && (!body.next || isPopped(body.next));
      const first = { ...call, path: `/api/v1/${route}/pop/${target}`, accepts, repeat: "never" } as const;
      try {
        // `nextError` is not read: the next long poll reports an error that persists.
        const reply = await this.#transport.send<{ result: T; next: Popped | null }>(first);
        if (reply.body.next) this.#refill.accept(reply.body.next, reply.sentAt);
        return { ...reply, body: reply.body.result };
      } catch (error) {
        // A refusal can be about the pop alone. If it is not, the plain request is refused too.
        if (error instanceof NotFoundError && error.code === "no_such_route") this.#canPop = false;
        isRepeated = (error as QueenError).mayHaveTakenEffect;
      }
    }
    const reply = await this.#transport.send<T>(call);
    return { ...reply, isRepeated: isRepeated || reply.isRepeated };
  }
}

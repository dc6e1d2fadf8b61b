// Sends a worker's acks and commits. Concurrent ones share a request, which also pops for the slots that they free.

import { randomUUID } from "node:crypto";
import type { AckParts, Part, PartReply } from "./ack-parts.js";
import type { AckPool } from "./ack-pool.js";
import type { Plan, Router } from "./consumer.js";
import { copy, describe, InvalidError, type QueenError, refusal, rejection, UnauthorizedError, UnavailableError } from "./errors.js";
import type { Outcome } from "./handler.js";
import { jobName } from "./input.js";
import { type Message, Payloads } from "./job.js";
import { keyWrite } from "./kv.js";
import type { Lane } from "./lease.js";
import { Line, POP_PARTITIONS_MAX, REPEATED_ERROR_LENGTH_MAX } from "./line.js";
import { Lock } from "./locks.js";
import type { LostPops } from "./lost-pops.js";
import type { Pop, Source } from "./pop.js";
import { requestsMax } from "./producer.js";
import { byTopic, pauseSlot, Repeats } from "./repeats.js";
import { resultKey, RESULTS } from "./results.js";
import { now } from "./time.js";
import { batchCall, bodyOf, commitAlone, type Decision, loneCall, rollbackText, type TransactionResult, TRANSACTIONS_MAX } from "./transaction.js";
import { type Call, failureOf, isObject, listOf, Paused, type Transport, unavailable, type Yielding } from "./transport.js";
import { encodeWrites, type Writes } from "./writes.js";

/** A longer transaction has a request of its own. */
const SHARED_LENGTH_MAX = 64 << 10;

export interface Popped {
  leaseId: string;
  messages: Message[];
  filtered?: boolean;
  /** Whether its only message may have ended the process of an earlier consumer. */
  suspect?: boolean;
  spareLeases?: boolean;
  startWithinMs?: number;
}

export function isPopped(body: unknown): boolean {
  return isObject(body) && Array.isArray(body.messages) && "leaseId" in body;
}

export interface Ack {
  lane: Lane;
  message: Message;
  outcome: Outcome;
  /** Whether the partition's slot is free afterwards. */
  freesSlot: boolean;
  /** The messages of its batch after the first. A completion names the last of them. */
  followers?: Message[];
  /** The other messages of an unordered batch, which get the same retry. */
  repeats?: Message[];
  /** The job's writes, if one of them is its result. */
  withResult?: Writes;
  /** Until when it is repeated even if its lease has expired. It is set by its first request. */
  repeatUntil?: number;
  /** Set once it has had to wait for a repetition: its latest failure, and whether any attempt may have taken effect. */
  pause?: { error: QueenError; isUncertain: boolean; isOver: boolean };
}

export interface AckResult {
  success: boolean;
  error?: string | null;
  leaseReleased: boolean;
  dlq?: boolean;
}

/** The worker's side. Every ack gets one of the first three calls, and every request then a call of `receive`. */
export interface Owner {
  /** If `isRepeated`, a rejection may only mean that an earlier attempt has succeeded. */
  settled(ack: Ack, result: AckResult, isRepeated: boolean, hasCommitted: boolean): void;
  /** The job's writes were refused for another reason than the lease. */
  rolledBack(ack: Ack, error: QueenError): void;
  lost(ack: Ack, error: QueenError): void;
  receive(next: Next | undefined): void;
  /** The pop for a request with these acks, or `undefined` if the worker takes no messages for them. */
  beginPop(acks: Ack[]): Pop | undefined;
  /** If these acks have freed slots, no job starts until the result is called. A job that blocks the event loop would keep them unsent. */
  holdStarts(acks: Ack[]): (() => void) | undefined;
  attemptFailed: (reason: string) => void;
  readonly lostPops: LostPops;
  /** With a stop timeout: aborted when the worker gives up its last requests. */
  readonly signal: AbortSignal | undefined;
}

/** The response to a pop. */
export interface Next {
  popped: Popped;
  source: Source;
  requestedAt: number;
  /** The lanes whose acks have popped it. */
  replaced: Lane[];
}

interface Answer<T> {
  result: T;
  isRepeated: boolean;
  next?: Next;
}

interface Commit extends Ack {
  body: string;
}

type ResultAndNext<T> = { result: T; next?: Popped | null; nextError?: unknown };

/** Rule W8. */
function deadlineOf(ack: Ack): number {
  return Math.max(ack.repeatUntil!, ack.lane.lease.expiry);
}

function wasUncertain(ack: Ack): boolean {
  return ack.pause?.isUncertain ?? false;
}

export class Acks {
  readonly #transport: Transport;
  readonly #queue: string;
  readonly #group: string;
  readonly #router: Router;
  readonly #owner: Owner;
  readonly #acks: Line<Ack>;
  readonly #commits: Line<Commit>;
  readonly #waitingAcks: Repeats<Ack>;
  readonly #waitingCommits: Repeats<Commit>;

  constructor(transport: Transport, pool: AckPool, { queue, group, concurrency, router }: Plan, owner: Owner) {
    this.#transport = transport;
    this.#queue = queue;
    this.#group = group;
    this.#router = router;
    this.#owner = owner;
    const { batchSize } = transport.settings;
    const requests = Math.max(requestsMax(batchSize), Math.ceil(concurrency / POP_PARTITIONS_MAX));
    // Without a limit on requests, an ack that pauses holds up no other.
    const yields = batchSize === 1 ? undefined : "afterError";
    this.#acks = new Line(batchSize, requests, (acks, shared) => this.#settle(acks, yields, shared), pool);
    const commitsMax = Math.min(batchSize, TRANSACTIONS_MAX);
    this.#commits = new Line(commitsMax, requests, (commits) => this.#commitTogether(commits, yields));
    this.#waitingAcks = this.#repeatsOf(batchSize, (ack) => (1 + (ack.repeats?.length ?? 0)) * (ack.outcome.error?.length ?? 0), (acks) => this.#settle(acks, "always"));
    this.#waitingCommits = this.#repeatsOf<Commit>(commitsMax, ({ body }) => body.length, (commits) => this.#commitTogether(commits, "always"));
  }

  #repeatsOf<T extends Ack>(countMax: number, bytes: (ack: T) => number, send: (acks: T[]) => Promise<void>): Repeats<T> {
    const { signal } = this.#owner;
    const isWaiting = (ack: T): boolean => {
      const { error, isUncertain, isOver } = ack.pause!;
      if (isOver || (now() < deadlineOf(ack) && !signal?.aborted)) return !isOver;
      this.#owner.lost(ack, copy(error, isUncertain));
      this.#owner.receive(undefined);
      return false;
    };
    const repeat = (acks: T[]): Promise<void> => {
      // Only `#pause` keeps one for a further repetition.
      for (const ack of acks) ack.pause!.isOver = true;
      return send(acks);
    };
    return new Repeats<T>({ countMax, bytes, deadline: deadlineOf, prune: (acks) => acks.filter(isWaiting), send: repeat }, signal);
  }

  /** Lets acks wait for their repetition outside their line. */
  #pause<T extends Ack>(acks: T[], error: QueenError, repeats: Repeats<T>): void {
    const added = acks.filter((ack) => !ack.pause);
    for (const ack of acks) ack.pause = { error, isUncertain: error.mayHaveTakenEffect || wasUncertain(ack), isOver: false };
    // The broker refuses a whole request if it cannot encrypt the error of one ack.
    for (const group of byTopic(added, (ack) => String(ack.outcome.error !== undefined))) repeats.add(group);
  }

  /** For the acks of a request that has failed as a whole. */
  async #pauseAll<T extends Ack>(acks: T[], { error }: Paused, repeats: Repeats<T>): Promise<void> {
    const hasSlot = !acks[0]!.pause;
    this.#pause(acks, error, repeats);
    this.#owner.receive(undefined);
    if (hasSlot) await pauseSlot();
  }

  send(ack: Ack): void {
    this.#acks.add(ack);
  }

  /** The lease makes a repetition harmless. An idempotency key would also make the leader keep each outcome for an hour. */
  commit(ack: Ack, writes: Writes): void {
    const { guards } = writes;
    const operation = JSON.stringify({ type: "ack", ...this.#fields(ack), consumerGroup: this.#group });
    const bodyWith = (conditions: string[]) => `{${encodeWrites(writes, [operation], conditions)}}`;
    if (guards) return void Lock.unchanging(guards, (conditions, limit) => this.#commitAlone({ ...ack, body: bodyWith(conditions) }, false, { attemptTimeoutMs: limit }));
    const body = bodyWith([]);
    if (body.length < SHARED_LENGTH_MAX) this.#commits.add({ ...ack, body });
    else void this.#commitAlone({ ...ack, body }, false);
  }

  async #commitTogether(commits: Commit[], yields: Yielding): Promise<void> {
    if (commits.length === 1) return this.#commitAlone(commits[0]!, false, { yields });
    let answer: Answer<Decision[]>;
    try {
      answer = await this.#sendAndPop("transaction/batch", { ...batchCall(commits.map((commit) => commit.body)), yields }, commits);
    } catch (thrown) {
      if (thrown instanceof Paused) return this.#pauseAll(commits, thrown, this.#waitingCommits);
      const error = thrown as QueenError;
      for (const commit of commits) {
        // A refusal of the whole request says nothing about any one job.
        if (error instanceof UnavailableError) this.#owner.lost(commit, error);
        else void this.#commitAlone(commit, error.mayHaveTakenEffect);
      }
      return this.#owner.receive(undefined);
    }
    const { result, isRepeated, next } = answer;
    commits.forEach((commit, index) => {
      const { status, body } = result[index]!;
      if (status === 200) return this.#decided(commit, body, isRepeated || wasUncertain(commit));
      const failure = failureOf(this.#transport.route!.urls[0]!, status, body);
      if (failure.isFinal) return this.#refused(commit, refusal(status, failure.reason, { code: failure.code }));
      // Only the response to a request of its own has a Retry-After.
      if (status === 429) return void this.#commitAlone(commit, true);
      this.#owner.attemptFailed(failure.reason);
      this.#pause([commit], unavailable(failure, true), this.#waitingCommits);
    });
    this.#owner.receive(next);
  }

  async #commitAlone(ack: Commit, isRepeated: boolean, options: Pick<Call, "attemptTimeoutMs" | "yields"> = {}): Promise<void> {
    let answer: Answer<TransactionResult>;
    try {
      // One that yields has a request slot instead of a permit.
      answer = await this.#sendAndPop("transaction", { ...loneCall(ack.body), ...options, needsPermit: !options.yields }, [ack]);
    } catch (error) {
      if (error instanceof Paused) return this.#pauseAll([ack], error, this.#waitingCommits);
      this.#refused(ack, error as QueenError);
      return this.#owner.receive(undefined);
    }
    this.#decided(ack, answer.result, isRepeated || answer.isRepeated || wasUncertain(ack));
    this.#owner.receive(answer.next);
  }

  #decided(ack: Ack, { success, reason: code, error: text }: TransactionResult, isRepeated: boolean): void {
    const error = text === undefined ? "the transaction was rolled back" : rollbackText(text);
    if (!success && code !== "rejected_ack") this.#owner.rolledBack(ack, rejection(error, code));
    else this.#owner.settled(ack, { success, error, leaseReleased: success && ack.freesSlot }, isRepeated, success);
  }

  #refused(ack: Ack, error: QueenError): void {
    // No message is at fault, so none may use up its retries.
    const isGeneral = error instanceof UnavailableError || error instanceof UnauthorizedError || error.code === "cluster_version";
    if (isGeneral) this.#owner.lost(ack, error);
    else this.#owner.rolledBack(ack, error);
  }

  #fields({ message: { transactionId, partitionId }, lane, outcome }: Ack): object {
    const { status, error, delayMs, delayKey, waitingForRoom, unknownKind } = outcome;
    const waitedMicros = Math.round(lane.waitedMs * 1000) || undefined;
    return { transactionId, partitionId, leaseId: lane.lease.id, status, error, delayMs, delayKey, waitingForRoom, unknownKind, waitedMicros };
  }

  #repeats(ack: Ack): object[] {
    if (!ack.repeats) return [];
    const outcome = { ...ack.outcome, error: ack.outcome.error?.slice(0, REPEATED_ERROR_LENGTH_MAX).toWellFormed() };
    return ack.repeats.map((message) => this.#fields({ ...ack, message, outcome }));
  }

  async #settle(acks: Ack[], yields: Yielding, shared?: AckParts): Promise<void> {
    // The repeats go last, and their results are not read: they share the lease of their ack.
    const acknowledgments = [...acks.map((ack) => this.#fields(ack)), ...acks.flatMap((ack) => this.#repeats(ack))];
    const body = JSON.stringify({ consumerGroup: this.#group, acknowledgments });
    let answer: Answer<AckResult[]>;
    try {
      answer = await this.#sendAndPop("ack", { path: "/api/v1/ack/batch", body, accepts: listOf(acknowledgments.length, "success"), yields }, acks, shared);
    } catch (error) {
      if (error instanceof Paused) return this.#pauseAll(acks, error, this.#waitingAcks);
      if (error instanceof InvalidError && acks.length > 1) {
        await this.#settle(acks.slice(0, acks.length >> 1), yields);
        return this.#settle(acks.slice(acks.length >> 1), yields);
      }
      for (const ack of acks) this.#owner.lost(ack, error as QueenError);
      return this.#owner.receive(undefined);
    }
    const { result, isRepeated, next } = answer;
    const failed = acks.filter((ack, index) => result[index]!.dlq && this.#router.resultTtlSeconds(ack.message));
    if (failed.length > 0) await Promise.all(failed.map((ack) => this.#storeFailure(ack)));
    acks.forEach((ack, index) => this.#owner.settled(ack, result[index]!, isRepeated || wasUncertain(ack), false));
    this.#owner.receive(next);
  }

  /** Tells those who wait for the job's result. */
  async #storeFailure({ message, outcome }: Ack): Promise<void> {
    const limit = "the message has reached maxDeliveries";
    const error = outcome.status === "retry" && outcome.error ? `${limit}; last error: ${outcome.error}` : (outcome.error ?? limit);
    try {
      const options = { ttlSeconds: this.#router.resultTtlSeconds(message)! };
      await commitAlone(this.#transport, bodyOf("kv", keyWrite("put", RESULTS, resultKey(this.#group, message.id), { error }, options)));
    } catch (cause) {
      this.#transport.log(`cannot store the failure of ${jobName(message)} as its result: ${describe(cause)}`);
    }
  }

  /** Only the first attempt pops, because each repetition could lease more. Only that one is a part of `shared`. */
  async #sendAndPop<T>(route: "ack" | "transaction" | "transaction/batch", plain: Call, acks: Ack[], shared?: AckParts): Promise<Answer<T>> {
    const end = now() + this.#transport.settings.timeoutMs;
    for (const ack of acks) ack.repeatUntil ??= end;
    const deadline = () => acks.reduce((latest, ack) => Math.max(latest, deadlineOf(ack)), 0);
    const { attemptFailed, lostPops, signal } = this.#owner;
    const pop = acks[0]!.pause ? undefined : this.#owner.beginPop(acks);
    const onWrite = acks[0]!.pause ? undefined : this.#owner.holdStarts(acks);
    const onFailure = (reason: string): void => {
      onWrite?.();
      attemptFailed(reason);
    };
    let isRepeated = false;
    if (pop || shared) {
      const accepts = (body: unknown) => isObject(body) && plain.accepts(body.result) && (!body.next || isPopped(body.next));
      let key = "";
      const popKeys = pop && { next: () => pop.attempt((key = randomUUID())), lost: () => lostPops.add(key) };
      const call = { ...plain, accepts, deadline, onFailure, popKeys, signal, onWrite };
      try {
        const { body, source, sentAt } = await (shared
          ? shared.add<ResultAndNext<T>>({ queue: this.#queue, ackCount: acks.length, pop, call })
          : this.#popAlone<ResultAndNext<T>>(route, pop!, call));
        if (!pop) return { result: body.result, isRepeated };
        if (!pop.end(body.next) || body.nextError) {
          // The next long poll reports an error that persists.
          lostPops.add(key);
          return { result: body.result, isRepeated };
        }
        return { result: body.result, isRepeated, next: body.next ? { popped: body.next, source, requestedAt: sentAt, replaced: pop.replaced } : undefined };
      } catch (error) {
        pop?.end(undefined);
        // A refusal can be about the pop alone. If it is not, the plain request is refused too.
        isRepeated = (error as QueenError).mayHaveTakenEffect;
        onWrite?.();
      }
    }
    const reply = await this.#transport.send<T>({ ...plain, deadline, onFailure, onWrite, signal }).catch((error: Error) => {
      onWrite?.();
      throw error instanceof Paused && isRepeated ? new Paused(copy(error.error, true)) : error;
    });
    return { result: reply.body, isRepeated: isRepeated || reply.isRepeated };
  }

  async #popAlone<T>(route: string, { target, headers }: Pop, call: Part["call"]): Promise<PartReply<T>> {
    const { body, text, sentAt } = await this.#transport.send<T>({ ...call, path: `/api/v1/${route}/pop/${target}`, headers, repeat: "never" });
    return { body, source: { payloads: new Payloads(text), index: 0 }, sentAt };
  }
}

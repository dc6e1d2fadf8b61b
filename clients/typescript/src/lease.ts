// A lease on the partitions of one pop, and its renewal.
//
// The broker starts a lease at some time between a request and its response. The worker therefore counts from before it sent
// the request, and compares no times with the broker.

import { describe, UnavailableError } from "./errors.js";
import type { CancelCause, Delivery, Message } from "./job.js";
import { now, sleepUntil } from "./time.js";
import { having, type Transport } from "./transport.js";
import type { Writes } from "./writes.js";

/** Fractions of the lease's length. */
const RENEW_AFTER = 1 / 3;
const CANCEL_AFTER = 0.8;
const ATTEMPT_TIMEOUT_MIN_MS = 500;
/** How long a partition waits for the release of its whole lease, before it is released alone (rule W26). */
const RELEASE_AFTER_MS = 1000;

/** Names a message in the response to a renewal. */
export interface Place {
  partition: string;
  offset: number;
}

/** The response to a renewal. It has no `held` if the lease has ended. */
export interface Renewal {
  cancelled?: Place[];
  /** A separate job of a line has its offset. */
  held?: { partition: string; offset?: number }[];
}

/** The messages of one partition under one lease, or one separate job of a line. */
export class Lane {
  readonly lease: Lease;
  readonly partition: string;
  readonly messages: Message[] = [];
  /** Whether its lease has other jobs of its line, each in a lane of its own (rule W34). */
  isSeparate = false;
  /** The index of the first message that is not settled. */
  next = 0;
  running: Delivery | undefined;
  isAcking = false;
  /** With `pipelineAcks`: the last completed message that no ack covers yet, and whether such an ack is in flight. */
  unacked: Message | undefined;
  isFlushing = false;
  /** What waits until the broker has those acks. */
  afterFlush: (() => void) | undefined;
  /** The writes of its last job, until the locks that guard them know of its end. */
  guarded: Writes | undefined;
  /** Why it may start no more messages. */
  cancellation: string | undefined;
  /** The offsets that a renewal has reported as cancelled in the broker. */
  #withdrawn: Set<number> | undefined;
  /** The later lanes that wait for this one, and the number of earlier ones that it waits for. A missing slot counts as one. */
  readonly successors: Lane[] = [];
  predecessors = 0;
  /** When it was received, and how long it then had no slot. */
  since = 0;
  waitedMs = 0;
  /** Its place among the offers, while it is a spare lane. */
  offer: number | undefined;
  hasSlot = false;
  isCounted = false;
  /** A finished lane has given up its slot before its ack is durable, which a careful one does not. */
  isFinished = false;
  isCareful = false;

  constructor(lease: Lease, partition: string) {
    this.lease = lease;
    this.partition = partition;
  }

  /** Whether the broker never leases these lanes of one partition together (rule W23). */
  excludes({ messages: others }: Lane): boolean {
    const own = this.messages;
    const areOrdered = !own[0]!.unordered && !others[0]!.unordered;
    return areOrdered || (own[0]!.offset <= others.at(-1)!.offset && others[0]!.offset <= own.at(-1)!.offset);
  }

  /** Whether an element of a renewal's `held` covers it. */
  isIn({ partition, offset }: { partition: string; offset?: number }): boolean {
    return partition === this.partition && (!this.isSeparate || offset === undefined || offset === this.messages[0]!.offset);
  }

  cancel(reason: string, cause: CancelCause = "leaseLost"): void {
    this.cancellation ??= reason;
    this.running?.abort(new DOMException(`the job was cancelled, because ${reason}`, "AbortError"), cause);
  }

  withdraw(offset: number): void {
    (this.#withdrawn ??= new Set()).add(offset);
    if (!this.running || !this.hasWithdrawn(this.running)) return;
    this.running.abort(new DOMException("the job was cancelled, because its message or another of its batch was", "AbortError"), "cancelled");
  }

  isWithdrawn({ offset }: Message): boolean {
    return this.#withdrawn?.has(offset) ?? false;
  }

  hasWithdrawn({ message, followers }: Delivery): boolean {
    return this.#withdrawn !== undefined && [message, ...(followers ?? [])].some((each) => this.isWithdrawn(each));
  }
}

/** The fields with which a release names these lanes. A broker of 0.9.0 has no separate jobs, and would warn about `jobs`. */
function selectionOf(lanes: Lane[]): object {
  const partitionIds = lanes.filter((lane) => !lane.isSeparate).map((lane) => lane.messages[0]!.partitionId);
  const jobs = lanes.flatMap((lane) => (lane.isSeparate ? lane.messages : [])).map(({ partitionId, offset }) => ({ partitionId, offset }));
  return jobs.length > 0 ? { partitionIds, jobs } : { partitionIds };
}

export class Lease {
  readonly id: string;
  readonly lanes = new Set<Lane>();
  /** Lanes whose next handler waits for a renewal. */
  waiting: Lane[] = [];
  /** Whether a lane ended with messages that the broker may still hold under this lease. */
  hasLeftovers = false;
  /** Such lanes that wait for a release, and since when. */
  #leftovers: { lanes: Lane[]; since: number } | undefined;
  /** Whether a handler has outlasted the stop timeout. Its partition stays leased until the lease expires. */
  isAbandoned = false;
  /** No job starts after this time, because one of them has expired (rule W32). */
  startBy = Infinity;
  /** The last job that each cancelled handler was given (rule W33). */
  #started: { partitionId: string; offset: number }[] | undefined;
  isRenewing = false;
  isEnded = false;
  readonly #lengthMs: number;
  /** When the request was sent that granted or last renewed the lease. */
  #requestedAt: number;
  #cancelAt: number;
  #renewal: AbortController | undefined;

  constructor(id: string, lengthMs: number, requestedAt: number) {
    this.id = id;
    this.#lengthMs = lengthMs;
    this.#requestedAt = requestedAt;
    // A long poll can use up the time before the cancellation. No handler has started then, so the renewal decides.
    const time = now();
    this.#cancelAt = (this.isDue(time) ? time : requestedAt) + lengthMs * CANCEL_AFTER;
  }

  /** The earliest time at which the broker can let the lease expire. */
  get expiry(): number {
    return this.#requestedAt + this.#lengthMs;
  }

  isDue(time: number): boolean {
    return time >= this.#requestedAt + this.#lengthMs * RENEW_AFTER;
  }

  isExpiring(time: number): boolean {
    return time >= this.#cancelAt;
  }

  renewed(sentAt: number, { cancelled = [], held }: Renewal): void {
    for (const { partition, offset } of cancelled) {
      for (const lane of this.lanes) if (lane.partition === partition) lane.withdraw(offset);
    }
    if (!held?.length) return this.end("its lease has ended");
    for (const lane of this.lanes) if (!held.some((part) => lane.isIn(part))) lane.cancel("its partition was taken from the lease");
    if (sentAt <= this.#requestedAt) return;
    this.#requestedAt = sentAt;
    this.#cancelAt = sentAt + this.#lengthMs * CANCEL_AFTER;
  }

  addStarted({ partitionId, offset }: Message): void {
    (this.#started ??= []).push({ partitionId, offset });
  }

  addLeftover(lane: Lane): void {
    this.hasLeftovers = true;
    (this.#leftovers ??= { lanes: [], since: now() }).lanes.push(lane);
  }

  /** The lanes that must no longer wait for the lease's other handlers, if any. */
  takeDueLeftovers(time: number): Lane[] | undefined {
    const leftovers = this.#leftovers;
    if (!leftovers || (!this.isAbandoned && time < leftovers.since + RELEASE_AFTER_MS)) return undefined;
    this.#leftovers = undefined;
    return leftovers.lanes;
  }

  /** Stops the renewals, and cancels the handlers. */
  end(reason: string): void {
    this.isEnded = true;
    this.#renewal?.abort();
    for (const lane of this.lanes) lane.cancel(reason);
  }

  /** Continues until it succeeds or the lease has ended. */
  async renew(transport: Transport, onFailure: (reason: string) => void): Promise<void> {
    const { signal } = (this.#renewal = new AbortController());
    const body = JSON.stringify({ seconds: this.#lengthMs / 1000 });
    const call = { ...this.#call(transport, "extend"), body, accepts: having("renewed"), deadline: () => Infinity, signal, onFailure };
    while (!signal.aborted) {
      try {
        const reply = await transport.send<Renewal>(call);
        return this.renewed(reply.sentAt, reply.body);
      } catch (error) {
        // A refusal does not end the lease, and the next token may be accepted.
        if (!(error instanceof UnavailableError)) onFailure(describe(error));
        await sleepUntil(now() + call.pauseMaxMs, signal);
      }
    }
  }

  /** Returns the unacknowledged messages: all, or those of some lanes. */
  async release(transport: Transport, onFailure: (reason: string) => void, signal?: AbortSignal, lanes?: Lane[]): Promise<void> {
    const end = Math.max(this.expiry, now() + ATTEMPT_TIMEOUT_MIN_MS);
    const call = lanes ? { ...this.#call(transport, "release-partitions"), isAside: true } : this.#call(transport, "release");
    const body = JSON.stringify({ ...(lanes && selectionOf(lanes)), started: this.#started });
    try {
      await transport.send({ ...call, body, accepts: having("released"), deadline: () => end, onFailure, signal });
    } catch (error) {
      if (!lanes) transport.log(`cannot release a lease, so its messages return when it expires: ${describe(error)}`);
      else transport.log(`cannot release some partitions, so they wait for the end of their lease: ${describe(error)}`);
    }
  }

  /** The timeout and the pauses leave time for several attempts before the cancellation. */
  #call(transport: Transport, action: string) {
    const timeoutMs = Math.max(this.#lengthMs / 5, ATTEMPT_TIMEOUT_MIN_MS);
    return {
      path: `/api/v1/lease/${encodeURIComponent(this.id)}/${action}`,
      attemptTimeoutMs: Math.min(timeoutMs, transport.settings.attemptTimeoutMs),
      pauseMaxMs: Math.min(this.#lengthMs / 10, 5000),
    };
  }
}

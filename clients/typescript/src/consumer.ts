// One run of a worker: pops messages into slots, and takes each from its handler to its ack.

import { AsyncResource } from "node:async_hooks";
import { isDeepStrictEqual } from "node:util";
import type { AckPool } from "./ack-pool.js";
import { type Ack, type AckResult, Acks, isPopped, type Next, type Owner, type Popped } from "./acks.js";
import type { CancelWatch } from "./cancel-watch.js";
import type { Commits } from "./commits.js";
import { ConflictError, describe, ForbiddenError, FullError, type QueenError, UnavailableError } from "./errors.js";
import { type BatchHandler, COMPLETED, failure, type Handler, invoke, type Outcome, UNSTORABLE } from "./handler.js";
import { jobName, placeNote } from "./input.js";
import { Delivery, type Message, Payloads, type Workplace } from "./job.js";
import { Lane, Lease } from "./lease.js";
import { POP_PARTITIONS_MAX } from "./line.js";
import { LostPops } from "./lost-pops.js";
import { Poll } from "./poll.js";
import { Pop } from "./pop.js";
import type { ProgressWriter } from "./progress.js";
import { Reserve } from "./reserve.js";
import { isResultRefused, sizesOf } from "./results.js";
import { Slots } from "./slots.js";
import { leasedSteps } from "./steps.js";
import { isTurnOverdue, now, sharedController, sleepUntil } from "./time.js";
import type { Transport } from "./transport.js";
import type { Writes } from "./writes.js";

/** Empty polls are never more frequent than this. */
const POLL_INTERVAL_MIN_MS = 100;
export const POP_MESSAGES_MAX = 10_000;
const OUTAGE_LOG_INTERVAL_MS = 60_000;
/** How long a handler has to end after its time limit, at most. */
const LIMIT_GRACE_MS = 5000;
/** How long a handler waits for requests that other handlers have held up. */
const TURN_WAIT_MS = 1000;
/** The token is at fault if it is refused in so many partitions, without a commit in between. */
const REFUSED_PARTITIONS = 3;
const REFUSAL_DELAY_MS = 1000;
/** After a cap has refused a job's writes, that delay doubles with each delivery, so many times at most. */
const FULL_DOUBLINGS_MAX = 6;
const RESERVE_LEASES_MAX = 10_000;
/** After the stop timeout, handlers get this time to end, and then so do the last requests. */
const STOP_GRACE_MS = 2000;

/** What depends on a job's kind. */
export interface Router {
  /** The outcome of a job that gets no handler. */
  bypass(message: Message): Outcome | undefined;
  resultTtlSeconds(message: Message): number | undefined;
  timeLimitMs(message: Message): number | undefined;
  /** The shortest limit that a job can have, or infinity. */
  timeLimitMinMs: number;
}

/** What the workers of one client share. */
export type Shared = { transport: Transport; cancelWatch: CancelWatch; ackPool: AckPool; progress: ProgressWriter; commits: Commits };

export interface Plan {
  queue: string;
  group: string;
  /** The queue, and the parameters that all pops have. */
  target: string;
  concurrency: number;
  prefetch: number;
  /** Whether each unordered job of a pop is a lane of its own (rule W34). */
  separatesJobs: boolean;
  isBatch: boolean;
  pipelineAcks: boolean;
  spareLeases: boolean;
  leaseMs: number;
  /** Whether it refuses to create a group that looks misspelt (rule W29). */
  checksGroup: boolean;
  isFiltered: boolean;
  pollTimeoutMs: number;
  stopTimeoutMs: number | undefined;
  timeLimitMs: number | undefined;
  router: Router;
}

function overTime(limitMs: number, cause?: string): string {
  return `the job has run for more than ${limitMs} ms${cause === undefined ? "" : `\ncaused by ${cause}`}`;
}

export class Consumer<T> implements Owner {
  readonly #transport: Transport;
  readonly #cancelWatch: CancelWatch;
  readonly #ackPool: AckPool;
  readonly #progress: ProgressWriter;
  readonly #commits: Commits;
  readonly #workplace: Workplace;
  readonly #plan: Plan;
  readonly #handler: Handler<T> | BatchHandler<T>;
  readonly #acks: Acks;
  readonly #leases = new Set<Lease>();
  /** The lanes of each partition. */
  readonly #lanes = new Map<string, Lane[]>();
  /** Lanes whose handlers wait until the event loop has had a turn. */
  readonly #delayed: Lane[] = [];
  readonly #refused = new Set<string>();
  readonly #stop = new AbortController();
  readonly #ended = sharedController();
  readonly signal: AbortSignal | undefined;
  readonly lostPops: LostPops;
  /** Whether the stop timeout has left a handler or a request running. */
  hasLeftWork = false;
  #isStopOverdue = false;
  /** The asynchronous context in which `run` was called. */
  #context: AsyncResource | undefined;
  #reserve: Reserve | undefined;
  readonly #slots: Slots;
  #laneCount = 0;
  #releases = 0;
  #suspect: { lane: Lane; isStarted: boolean } | undefined;
  #hasCommitted = false;
  #polling: Poll | undefined;
  #stoppedAt: number | undefined;
  #wake: (() => void) | undefined;
  #expectsFilter: boolean;
  #error: Error | undefined;
  #outageLoggedAt = -Infinity;

  constructor({ transport, cancelWatch, ackPool, progress, commits }: Shared, plan: Plan, handler: Handler<T> | BatchHandler<T>) {
    this.#transport = transport;
    this.#cancelWatch = cancelWatch;
    this.#ackPool = ackPool;
    this.#progress = progress;
    this.#commits = commits;
    this.#workplace = { queue: plan.queue, group: plan.group, settings: transport.settings, transport };
    this.#plan = plan;
    this.#handler = handler;
    this.#expectsFilter = plan.isFiltered;
    this.signal = plan.stopTimeoutMs === undefined ? undefined : this.#ended.signal;
    this.lostPops = new LostPops(transport, plan, this.attemptFailed);
    this.#acks = new Acks(transport, ackPool, plan, this);
    this.#slots = new Slots(plan.concurrency, { start: (lanes) => this.#startSpares(lanes), release: (lanes) => this.#releaseSpares(lanes) });
  }

  async run(): Promise<void> {
    this.#context = new AsyncResource("QueenWorker");
    // Lets the worker register with its client first.
    await Promise.resolve();
    const { concurrency, leaseMs, timeLimitMs = Infinity, router } = this.#plan;
    if (this.#transport.allowsReserve && this.#stoppedAt === undefined) {
      const leasesMax = Math.min(4 * concurrency + POP_PARTITIONS_MAX, RESERVE_LEASES_MAX);
      this.#reserve = new Reserve(this.#transport, leasesMax, leaseMs, timeLimitMs + LIMIT_GRACE_MS);
      if (this.#plan.spareLeases) this.#slots.offers = this.#reserve.offers(leasesMax, this.#plan.queue, this.#plan.group);
    }
    const sweeps = setInterval(() => this.#sweep(), Math.min(leaseMs / 20, router.timeLimitMinMs / 10, 250));
    const unwatch = this.#cancelWatch.add(this.#workplace, () => [...this.#lanes.values()].flat());
    this.#ackPool.workers += 1;
    while (this.#stoppedAt === undefined || (this.#laneCount + this.#releases > 0 && !this.#ended.signal.aborted)) {
      if (this.#mayPoll()) await this.#poll();
      else await new Promise<void>((resolve) => (this.#wake = resolve));
    }
    this.#ackPool.workers -= 1;
    clearInterval(sweeps);
    unwatch();
    this.#reserve?.close();
    await this.lostPops.close(this.#stoppedAt, this.#ended.signal);
    this.#ended.abort();
    if (this.#error) throw this.#error;
  }

  stop(): void {
    if (this.#stoppedAt !== undefined) return;
    this.#stoppedAt = now();
    this.#stop.abort();
    void this.#polling?.stop();
    this.#slots.allowSpares(false);
    if (this.#context && this.#plan.stopTimeoutMs !== undefined) void this.#limitStop(this.#plan.stopTimeoutMs);
    this.#changed();
  }

  /** Rule W25. */
  async #limitStop(timeoutMs: number): Promise<void> {
    const { signal } = this.#ended;
    await sleepUntil(now() + timeoutMs, signal);
    this.#isStopOverdue = true;
    for (const lane of [...this.#lanes.values()].flat()) lane.cancel(`its worker has reached the stop timeout of ${timeoutMs} ms`, "stopped");
    await sleepUntil(now() + STOP_GRACE_MS, signal);
    for (const lane of [...this.#lanes.values()].flat()) if (lane.running) this.#abandon(lane, lane.running);
    this.#changed();
    await sleepUntil(now() + STOP_GRACE_MS, signal);
    if (signal.aborted) return;
    this.hasLeftWork = true;
    this.#polling?.abandon();
    for (const lease of this.#leases) lease.end("its worker has stopped");
    this.#ended.abort();
    this.#changed();
  }

  #abandon(lane: Lane, { message, writes }: Delivery): void {
    this.#report(message, "has a handler that is still running after the stop timeout, so it returns when its lease expires");
    this.hasLeftWork = lane.lease.isAbandoned = writes.isClosed = true;
    lane.running = undefined;
    this.#countRunning(message, -1);
    // They stay leased.
    lane.next = lane.messages.length;
    for (const lock of writes.locks ?? []) void lock.leave(writes);
    lane.lease.end("its worker has stopped");
    this.#finish(lane);
  }

  readonly attemptFailed = (reason: string): void => {
    if (now() - this.#outageLoggedAt < OUTAGE_LOG_INTERVAL_MS) return;
    this.#outageLoggedAt = now();
    this.#transport.log(`the worker of queue ${JSON.stringify(this.#plan.queue)} is repeating a request: ${reason}`);
  };

  beginPop(acks: Ack[]): Pop | undefined {
    const replaced = acks.filter((ack) => ack.freesSlot).map((ack) => ack.lane);
    if (this.#stoppedAt !== undefined || this.#suspect || replaced.length === 0) return undefined;
    for (const lane of replaced) this.#slots.finish(lane);
    const [partitions, mayWait] = [this.#slots.forAck(replaced.length), this.#polling !== undefined && acks.every((ack) => ack.lane.isFinished)];
    const pop = partitions > 0 ? this.#pop(partitions, replaced, mayWait) : undefined;
    if (!this.#polling && this.#mayPoll()) this.#wake?.();
    return pop;
  }

  holdStarts(acks: Ack[]): (() => void) | undefined {
    return acks.some((ack) => ack.lane.isFinished) ? this.#slots.holdStarts() : undefined;
  }

  #pop(partitions: number, replaced: Lane[], mayWait: boolean): Pop {
    const target = `${this.#plan.target}&partitions=${partitions}&batch=${Math.min(partitions * this.#plan.prefetch, POP_MESSAGES_MAX)}`;
    return new Pop(this.#slots, target, partitions, replaced, { mayWait, separatesJobs: this.#plan.separatesJobs });
  }

  #fail(error: Error): void {
    this.#error ??= error;
    this.stop();
  }

  #mayPoll(): boolean {
    return this.#stoppedAt === undefined && !this.#suspect && this.#slots.forPoll() > 0;
  }

  /** Starts whatever has been waiting for a free slot, or for the other jobs to end. */
  #changed(): void {
    const suspect = this.#suspect;
    if (suspect || this.#stoppedAt !== undefined) void this.#polling?.end(this.#plan.queue, this.#plan.group, this.attemptFailed);
    if (suspect && !suspect.isStarted) {
      const isAlone = this.#laneCount === 1 && this.#releases === 0 && !this.#polling;
      suspect.isStarted = isAlone || !this.#mayStart(suspect.lane);
      if (suspect.isStarted) this.#advance(suspect.lane);
    }
    if (this.#stoppedAt !== undefined || (!this.#polling && this.#mayPoll())) this.#wake?.();
  }

  #sweep(): void {
    const time = now();
    this.#reserve?.noteTurn();
    this.#reserve?.collect();
    for (const lease of this.#leases) {
      if (!lease.isEnded && lease.isExpiring(time)) lease.end("its lease could not be renewed");
      else if (lease.isDue(time)) void this.#renew(lease);
      if (lease.isEnded) this.#reserve?.remove(lease);
      if (lease.isEnded || this.#stoppedAt !== undefined) this.#resume(lease);
      if (lease.lanes.size > 0) this.#releaseDue(lease, time);
      if (this.#plan.pipelineAcks) for (const lane of lease.lanes) this.#flush(lane);
      if (this.#plan.router.timeLimitMinMs < Infinity) for (const lane of lease.lanes) this.#enforceLimit(lane, time);
    }
    this.#changed();
  }

  /** Tells the renewal thread how long the running handlers may block the event loop. */
  #countRunning(message: Message, change: 1 | -1): void {
    const { router } = this.#plan;
    if (router.timeLimitMinMs < Infinity) this.#reserve?.countJob((router.timeLimitMs(message) ?? Infinity) + LIMIT_GRACE_MS, change);
  }

  #enforceLimit(lane: Lane, time: number): void {
    const delivery = lane.running;
    const limitMs = delivery && this.#plan.router.timeLimitMs(delivery.message);
    if (!delivery || !limitMs || this.#isStopOverdue || time < delivery.beganAt + limitMs) return;
    if (delivery.overTimeAt === undefined) delivery.abort(new DOMException(overTime(limitMs), "TimeoutError"), "timeLimit");
    delivery.overTimeAt ??= time;
    if (time < delivery.overTimeAt + Math.min(limitMs, LIMIT_GRACE_MS)) return;
    this.#report(delivery.message, "has a handler that ignores its signal, and is left running");
    delivery.writes.isClosed = true;
    this.#handled(lane, delivery, { status: "failed" });
  }

  async #poll(): Promise<void> {
    const pop = this.#pop(Math.min(Math.max(this.#slots.forPoll(), 1), POP_PARTITIONS_MAX), [], false);
    let key = "";
    const poll = (this.#polling = new Poll(this.#transport, this.lostPops, this.#plan.leaseMs, this.#plan.pollTimeoutMs, (next) => pop.attempt((key = next))));
    try {
      const { body, text, sentAt } = await this.#transport.send<Popped | undefined>({
        method: "GET",
        path: `/api/v1/pop/queue/${pop.target}&wait=true&timeout=${poll.waitMs}`,
        headers: { ...pop.headers, "queen-poll-id": poll.id, ...(this.#plan.checksGroup && { "queen-check-group": "true" }) },
        accepts: (body) => body === undefined || isPopped(body),
        attemptTimeoutMs: poll.timeoutMs,
        deadline: () => Infinity,
        stop: this.#stop.signal,
        signal: poll.signal,
        progress: poll.progress,
        waitMs: poll.waitMs,
        popKeys: poll,
        onFailure: this.attemptFailed,
      });
      this.#polling = undefined;
      poll.close(true);
      const isKept = pop.end(body);
      if (!isKept) poll.lost(key);
      const source = { payloads: new Payloads(text), index: 0 };
      this.receive(body && isKept ? { popped: body, source, requestedAt: sentAt, replaced: [] } : undefined);
      if (!body?.messages.length) await sleepUntil(sentAt + POLL_INTERVAL_MIN_MS);
    } catch (error) {
      this.#polling = undefined;
      poll.close(false);
      pop.end(undefined);
      if ((error as QueenError).code === "pop_outcome_unknown") await sleepUntil(now() + POLL_INTERVAL_MIN_MS);
      // Only a stop ends the repetitions.
      else if (!(error instanceof UnavailableError)) this.#fail(error as Error);
      this.#changed();
    }
  }

  receive(next: Next | undefined): void {
    this.#expectsFilter ||= next?.popped.filtered ?? false;
    if (next?.popped.messages.length) this.#accept(next);
    this.#changed();
  }

  #accept({ popped: { leaseId, messages, filtered, suspect, spareLeases = false, startWithinMs }, source, requestedAt, replaced }: Next): void {
    if (this.#expectsFilter && !filtered) {
      const advice = "stop its consumers before you create it again with its filter, which can repeat or skip messages";
      this.#fail(new ConflictError(`the group has no filter, because it was deleted: ${advice}`));
    }
    const [lease, latest] = [new Lease(leaseId, this.#plan.leaseMs, requestedAt), new Map<string, Lane>()];
    if (startWithinMs !== undefined) lease.startBy = now() + startWithinMs;
    for (let index = 0; index < messages.length; index++) {
      const message = messages[index]!;
      const earlier = latest.get(message.partition);
      const lane = earlier && !(message.unordered && this.#plan.separatesJobs) ? earlier : new Lane(lease, message.partition);
      if (lane !== earlier) {
        if (earlier) earlier.isSeparate = lane.isSeparate = true;
        latest.set(message.partition, lane);
        lease.lanes.add(lane);
      }
      // It could have started only after the ack of the one before it (rule W22).
      if (lane.messages.length > 0 && !this.#plan.isBatch && !this.#plan.pipelineAcks) message.deliveryAttempt = 1;
      message.source = { payloads: source.payloads, index: source.index + index };
      lane.messages.push(message);
    }
    const lanes = [...lease.lanes];
    this.#leases.add(lease);
    this.#reserve?.add(lease);
    this.#laneCount += lanes.length;
    // They are released, so that they do not share the suspect's fate.
    if (this.#suspect) lease.end("a suspect runs alone");
    else if (suspect) this.#suspect = { lane: lanes[0]!, isStarted: false };
    this.#slots.allowSpares(spareLeases && !this.#suspect && this.#stoppedAt === undefined);
    for (const lane of replaced) this.#slots.retire(lane);
    for (const lane of lanes) {
      if (!this.#slots.add(lane, lane === this.#suspect?.lane)) lane.predecessors += 1;
      const others = this.#lanes.get(lane.partition) ?? [];
      for (const previous of others) {
        // A finished lane only awaits the response to its ack.
        if (previous.isFinished || !lane.excludes(previous)) continue;
        // The previous lane has lost its lease, whether or not it knows yet.
        previous.successors.push(lane);
        lane.predecessors += 1;
        previous.cancel("its partition was leased again");
      }
      others.push(lane);
      this.#lanes.set(lane.partition, others);
    }
    const ready = lanes.filter((lane) => lane.predecessors === 0);
    // Before any handler can block the event loop.
    this.#slots.added();
    for (const lane of ready) this.#advance(lane);
  }

  #startSpares(lanes: Lane[]): void {
    for (const lane of lanes) if (--lane.predecessors === 0) this.#advance(lane);
    this.#changed();
  }

  /** The other lanes of their leases continue. */
  #releaseSpares(lanes: Lane[]): void {
    for (const lease of new Set(lanes.map((lane) => lane.lease))) {
      void this.#release(lease, lanes.filter((lane) => lane.lease === lease));
    }
    for (const lane of lanes) {
      lane.next = lane.messages.length;
      if (--lane.predecessors === 0) this.#advance(lane);
    }
  }

  #mayStart(lane: Lane): boolean {
    return lane.cancellation === undefined && this.#stoppedAt === undefined;
  }

  #advance(lane: Lane): void {
    if (lane.guarded) return void this.#leaveLocks(lane, lane.guarded, () => this.#advance(lane));
    if (lane === this.#suspect?.lane && !this.#suspect.isStarted) return;
    if (lane.next === lane.messages.length || !this.#mayStart(lane)) return this.#finish(lane);
    const time = now();
    if (time >= lane.lease.startBy) {
      this.#finish(lane);
    } else if (isTurnOverdue(time)) {
      if (this.#delayed.push(lane) === 1) void this.#letAcksThrough();
    } else if (lane.lease.isDue(time)) {
      lane.lease.waiting.push(lane);
      void this.#renew(lane.lease);
    } else if (lane.isWithdrawn(lane.messages[lane.next]!)) {
      this.#passWithdrawn(lane);
    } else {
      const [{ router, isBatch }, message] = [this.#plan, lane.messages[lane.next]!];
      const followers = isBatch ? this.#followers(lane, message) : undefined;
      const delivery = (lane.running = new Delivery(message, this.#workplace, (own) => leasedSteps(this.#transport, this.#progress, this.#commits, lane, own), time, followers));
      this.#countRunning(message, 1);
      const bypass = router.bypass(message);
      if (bypass) return queueMicrotask(() => this.#handled(lane, delivery, bypass));
      // `AsyncLocalStorage.enterWith` changes the current resource, so each job has its own.
      const context = this.#context!.runInAsyncScope(() => new AsyncResource("QueenJob"));
      void context.runInAsyncScope(() => invoke(this.#handler, delivery, router.resultTtlSeconds(message))).then((outcome) => this.#handled(lane, delivery, outcome));
    }
  }

  /** The rest of the batch that begins with `first`. */
  #followers(lane: Lane, first: Message): Message[] {
    // After a failure or a crash, batches of one show which message is at fault.
    if (first.deliveryAttempt > 1) return [];
    const rest = lane.messages.slice(lane.next + 1);
    const hasMiddleware = this.#transport.settings.handleMiddleware.length > 0;
    // Middleware sees only the first job, and may take its headers for those of the whole batch.
    const context = ({ headers }: Message) => ({ ...headers, traceparent: "" });
    const end = rest.findIndex((other) => lane.isWithdrawn(other) || (hasMiddleware && !isDeepStrictEqual(context(other), context(first))));
    return end < 0 ? rest : rest.slice(0, end);
  }

  async #letAcksThrough(): Promise<void> {
    const end = now() + TURN_WAIT_MS;
    do await sleepUntil(now() + 1);
    while (now() < end && [...this.#lanes.values()].flat().some((lane) => lane.isAcking || lane.isFlushing));
    for (const lane of this.#delayed.splice(0)) this.#advance(lane);
    this.#changed();
  }

  #handled(lane: Lane, delivery: Delivery, reported: Outcome): void {
    if (lane.running !== delivery) return;
    lane.running = undefined;
    const { message, writes, beganAt, followers } = delivery;
    this.#countRunning(message, -1);
    if (writes.locks?.length) lane.guarded = writes;
    const hasWrites = writes.messages.length + writes.keys.length > 0 || writes.timers !== undefined;
    if (hasWrites || lane.guarded) this.#slots.beCareful(lane);
    // If the handler has blocked the event loop, only the other thread knows of a cancellation.
    this.#reserve?.collect();
    const isWithdrawn = lane.hasWithdrawn(delivery);
    if (isWithdrawn && !followers?.length) return this.#passWithdrawn(lane);
    const timeLimitMs = this.#plan.router.timeLimitMs(message);
    // A handler that blocks the event loop returns before its signal can be aborted.
    const outcome = timeLimitMs && now() >= beganAt + timeLimitMs ? failure(overTime(timeLimitMs, reported.error)) : reported;
    // A cancelled handler may have returned before the end of its work.
    const isUnfinished = outcome.status !== "completed" || delivery.isInterrupted || followers?.length;
    if (isUnfinished && (isWithdrawn || lane.cancellation !== undefined)) {
      if (isWithdrawn) this.#report(message, "began a batch of which a message was cancelled, so the others are released");
      else {
        this.#report(message, `is returned to the broker: the job was cancelled, because ${lane.cancellation}`);
        lane.lease.addStarted(followers?.at(-1) ?? message);
      }
      this.#finish(lane);
      return this.#changed();
    }
    if (outcome.status === "failed" && delivery.noRoom) return this.#waitForRoom(lane, delivery.noRoom);
    if (outcome.status !== "completed") return this.#reject(lane, outcome, followers);
    const withResult = this.#plan.router.resultTtlSeconds(message) ? writes : undefined;
    const last = followers?.at(-1) ?? message;
    const ack = { lane, message: last, outcome, freesSlot: last === lane.messages.at(-1), followers, withResult };
    if (hasWrites) return this.#acknowledge(lane, () => this.#acks.commit(ack, writes));
    if (this.#plan.pipelineAcks && !followers && !ack.freesSlot) {
      lane.unacked = lane.messages[lane.next++];
      this.#advance(lane);
      return this.#changed();
    }
    // This ack is cumulative.
    lane.unacked = undefined;
    this.#acknowledge(lane, () => this.#acks.send(ack));
  }

  /** Acknowledges the lane's message, which was cancelled in the broker. */
  #passWithdrawn(lane: Lane): void {
    const message = lane.messages[lane.next]!;
    this.#report(message, "was cancelled, so its job and its writes are dropped");
    this.#acknowledge(lane, () => this.#acks.send({ lane, message, outcome: COMPLETED, freesSlot: message === lane.messages.at(-1) }));
  }

  /** Acknowledges the lane's message as anything but completed. */
  #reject(lane: Lane, reported: Outcome, followers: Message[] = []): void {
    // The next attempt may need the locks at once, in any worker.
    if (lane.guarded) return void this.#leaveLocks(lane, lane.guarded, () => this.#reject(lane, reported, followers));
    this.#slots.beCareful(lane);
    const message = lane.messages[lane.next]!;
    const isSplit = followers.length > 0 && reported.status !== "retry";
    if (isSplit) this.#report(message, `began a batch that failed, and is tried one message at a time: ${reported.error}`);
    else if (reported.status === "failed") this.#report(message, `failed: ${reported.error}`);
    const outcome: Outcome = isSplit ? { status: "retry", error: `its batch failed: ${reported.error}` } : reported;
    // The broker delays an unordered job only if an ack names it (rule W17).
    const repeats = message.unordered && !isSplit ? followers : undefined;
    this.#acknowledge(lane, () => this.#acks.send({ lane, message, outcome, freesSlot: true, repeats }));
  }

  /** Earlier messages are acknowledged first, because neither a failure nor a rollback completes them. */
  #acknowledge(lane: Lane, send: () => void): void {
    if (this.#flush(lane)) return void (lane.afterFlush = () => this.#acknowledge(lane, send));
    lane.isAcking = true;
    send();
  }

  /** Acknowledges what `pipelineAcks` has completed. Returns whether such an ack is in flight. */
  #flush(lane: Lane): boolean {
    if (!lane.unacked || lane.isFlushing) return lane.isFlushing;
    this.#acks.send({ lane, message: lane.unacked, outcome: COMPLETED, freesSlot: false });
    lane.unacked = undefined;
    return (lane.isFlushing = true);
  }

  #flushed(lane: Lane, isConfirmed: boolean): void {
    const waiting = lane.afterFlush;
    [lane.isFlushing, lane.afterFlush] = [false, undefined];
    if (!isConfirmed) lane.cancel("an earlier message was not acknowledged");
    waiting?.();
  }

  settled({ lane, message, freesSlot, followers }: Ack, result: AckResult, isRepeated: boolean, hasCommitted: boolean): void {
    lane.isAcking = false;
    if (hasCommitted) this.#refused.clear();
    this.#hasCommitted ||= hasCommitted;
    if (!result.success && !isRepeated) this.#report(message, `was not acknowledged: ${result.error}`);
    if (lane.isFlushing) return this.#flushed(lane, result.success);
    if (!result.success || (freesSlot && !result.leaseReleased)) return this.#finish(lane);
    lane.next = freesSlot ? lane.messages.length : lane.next + (followers?.length ?? 0) + 1;
    this.#advance(lane);
  }

  rolledBack(ack: Ack, error: QueenError): void {
    const { lane, message, followers } = ack;
    if (error.code === "duplicate") {
      // Another run would push the same ID.
      const reason = `a push of the handler is a duplicate: ${error.message}`;
      if (!followers?.length) this.#report(message, `becomes a dead letter: ${reason}`);
      return this.#reject(lane, failure(reason, "dlq"), followers);
    }
    const sizes = ack.withResult && sizesOf(ack.withResult);
    if (sizes && isResultRefused(error, sizes)) {
      this.#report(message, `becomes a dead letter: ${UNSTORABLE}: ${error.message}`);
      return this.#reject(lane, failure(`${UNSTORABLE}: ${error.message}`, "dlq"));
    }
    // Each unordered message counts as a partition.
    const source = `${message.partitionId}/${message.unordered ? message.offset : ""}`;
    const isNew = error instanceof ForbiddenError && !this.#refused.has(source);
    if (isNew) this.#refused.add(source);
    // No message chooses the key of its result.
    if (this.#refused.size >= REFUSED_PARTITIONS || (error instanceof ForbiddenError && sizes?.others === 0)) return this.lost(ack, error);
    if (error instanceof FullError) return this.#waitForRoom(lane, error, followers);
    if (!isNew || this.#hasCommitted) return this.#reject(lane, failure(describe(error)), followers);
    this.#report(message, `is tried again, because its writes were refused: ${describe(error)}`);
    this.#reject(lane, { status: "retry", delayMs: REFUSAL_DELAY_MS }, followers);
  }

  /** Rule W19. */
  #waitForRoom(lane: Lane, error: FullError, followers?: Message[]): void {
    const message = lane.messages[lane.next]!;
    this.#report(message, `is tried again, because its writes were refused: ${describe(error)}`);
    const delayMs = REFUSAL_DELAY_MS * 2 ** Math.min(message.deliveryAttempt - 1, FULL_DOUBLINGS_MAX);
    this.#reject(lane, { status: "retry", delayMs, waitingForRoom: true, error: error.message }, followers);
  }

  lost({ lane, message }: Ack, error: QueenError): void {
    lane.isAcking = false;
    if (error instanceof UnavailableError) this.#report(message, `was not acknowledged: ${error.message}`);
    else this.#fail(error);
    if (lane.isFlushing) this.#flushed(lane, false);
    else this.#finish(lane);
  }

  async #renew(lease: Lease): Promise<void> {
    if (lease.isRenewing || lease.isEnded) return;
    lease.isRenewing = true;
    await lease.renew(this.#transport, this.attemptFailed);
    lease.isRenewing = false;
    this.#resume(lease);
    this.#changed();
  }

  #resume(lease: Lease): void {
    for (const lane of lease.waiting.splice(0)) this.#advance(lane);
  }

  async #leaveLocks(lane: Lane, writes: Writes, then: () => void): Promise<void> {
    lane.guarded = undefined;
    // The lease may no longer cover the partition.
    lane.isAcking = true;
    await Promise.all(writes.locks!.map((lock) => lock.leave(writes)));
    lane.isAcking = false;
    then();
    this.#changed();
  }

  #finish(lane: Lane): void {
    if (lane.guarded) return void this.#leaveLocks(lane, lane.guarded, () => this.#finish(lane));
    if (this.#flush(lane)) return void (lane.afterFlush = () => this.#finish(lane));
    const { lease } = lane;
    this.#laneCount -= 1;
    this.#slots.retire(lane);
    const others = this.#lanes.get(lane.partition)!;
    others.splice(others.indexOf(lane), 1);
    if (others.length === 0) this.#lanes.delete(lane.partition);
    if (this.#suspect?.lane === lane) this.#suspect = undefined;
    lease.lanes.delete(lane);
    if (lane.next < lane.messages.length) lease.addLeftover(lane);
    if (lease.lanes.size === 0) {
      lease.end("its lease has ended");
      this.#leases.delete(lease);
      this.#reserve?.remove(lease);
      if (lease.isAbandoned) this.#releaseDue(lease, now());
      else if (lease.hasLeftovers) void this.#release(lease);
    }
    for (const successor of lane.successors) if (--successor.predecessors === 0) this.#advance(successor);
  }

  #releaseDue(lease: Lease, time: number): void {
    const lanes = lease.takeDueLeftovers(time);
    if (lanes) void this.#release(lease, lanes);
  }

  async #release(lease: Lease, lanes?: Lane[]): Promise<void> {
    this.#releases += 1;
    await lease.release(this.#transport, this.attemptFailed, this.signal, lanes);
    this.#releases -= 1;
    this.#changed();
  }

  #report(message: Message, event: string): void {
    this.#transport.log(`${jobName(message)} of queue ${JSON.stringify(this.#plan.queue)},${placeNote(message)} ${event}`);
  }
}

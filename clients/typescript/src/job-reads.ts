// Reads jobs for their handles. All reads and waits of a client share a few requests.
//
// A wait joins a long poll if one is free. One short request at a time takes the rest: first the
// reads and the new waits, and then in rotation the waits that have no place in a long poll.

import { copy, NoResultError, type QueenError, refusal, UnavailableError } from "./errors.js";
import { requireVersion } from "./features.js";
import { coalesced, now, sleepUntil } from "./time.js";
import { detached } from "./tracing.js";
import { isObject, listOf, type Transport } from "./transport.js";

const JOBS_MAX = 200;
const POLLS_MAX = 4;
/** The default of a worker's `pollTimeoutMs`, which is below the read timeout of usual proxies. */
const POLL_MS = 3000;
/** How often a wait outside the long polls is read. */
const ROTATION_MS = 500;
/** The shortest time that a long poll keeps its place if it ends no wait. */
const EMPTY_POLL_MIN_MS = 100;

/** A job's entry in a response. @internal */
export type JobEntry = { status: number; ended: boolean; state?: string; partition?: string; progress?: unknown; result?: unknown; code?: string; error?: string };

/** `query` is called for each request, so that it can use what `learn` has received. @internal */
export type Subject = { query(): object; learn(entry: JobEntry): void };

interface Reader {
  subject: Subject;
  /** Whether it waits for the job's end and its result. */
  isWait: boolean;
  /** A read fails after this time. A wait has a timer instead. */
  deadline: number;
  /** When a short request is to read it again. */
  dueAt: number;
  isSettled: boolean;
  /** The request that has it. */
  request?: { readers: Reader[]; controller: AbortController };
  timer?: NodeJS.Timeout;
  resolve(entry: JobEntry): void;
  reject(error: QueenError): void;
}

/** @internal */
export class JobReads {
  readonly #transport: Transport;
  /** The readers that have been in no request, in call order. */
  readonly #fresh = new Set<Reader>();
  /** The other readers that are in no request. The waits are in the order of `dueAt`. */
  readonly #resting = new Set<Reader>();
  readonly #dispatchSoon = coalesced(() => detached(() => this.#dispatch()));
  #polls = 0;
  #isReading = false;
  #rotation: NodeJS.Timeout | undefined;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** The job as it is now. It rejects with the job's own error, such as a `NotFoundError`. */
  read(subject: Subject): Promise<JobEntry> {
    return this.#add(subject, undefined);
  }

  /** The job with its result, once it has ended. It outlasts an outage. */
  wait(subject: Subject, timeoutMs: number): Promise<JobEntry> {
    return this.#add(subject, timeoutMs);
  }

  #add(subject: Subject, timeoutMs: number | undefined): Promise<JobEntry> {
    return new Promise((resolve, reject) => {
      const isWait = timeoutMs !== undefined;
      const deadline = isWait ? Infinity : now() + this.#transport.settings.timeoutMs;
      const reader: Reader = { subject, isWait, deadline, dueAt: 0, isSettled: false, resolve, reject };
      if (isWait) reader.timer = setTimeout(() => this.#expire(reader, timeoutMs), timeoutMs);
      this.#fresh.add(reader);
      this.#dispatchSoon();
    });
  }

  #expire(reader: Reader, timeoutMs: number): void {
    this.#settle(reader).reject(new NoResultError(`no result within ${timeoutMs} ms: the job has not ended, or the broker is unavailable`));
    // A request that nobody waits for would keep the process alive.
    if (reader.request?.readers.every(({ isSettled }) => isSettled)) reader.request.controller.abort();
    this.#dispatchSoon();
  }

  #settle(reader: Reader): Reader {
    reader.isSettled = true;
    clearTimeout(reader.timer);
    this.#fresh.delete(reader);
    this.#resting.delete(reader);
    return reader;
  }

  #dispatch(): void {
    clearTimeout(this.#rotation);
    while (this.#polls < POLLS_MAX) {
      const waits = take([this.#resting, this.#fresh], (reader) => reader.isWait);
      if (waits.length === 0) break;
      void this.#poll(waits);
    }
    if (this.#isReading) return;
    const time = now();
    const due = take([this.#fresh, this.#resting], (reader) => reader.dueAt <= time);
    const [next] = this.#resting;
    if (due.length > 0) void this.#readOnce(due);
    else if (next) this.#rotation = setTimeout(this.#dispatchSoon, Math.ceil(next.dueAt - time));
  }

  async #poll(waits: Reader[]): Promise<void> {
    this.#polls += 1;
    const startedAt = now();
    await this.#send(waits, POLL_MS);
    // The broker can respond without waiting, which must not cause a busy loop.
    if (!waits.some(({ isSettled }) => isSettled)) await sleepUntil(startedAt + EMPTY_POLL_MIN_MS);
    this.#polls -= 1;
    this.#rest(waits);
  }

  async #readOnce(readers: Reader[]): Promise<void> {
    this.#isReading = true;
    await this.#send(readers, 0);
    this.#isReading = false;
    this.#rest(readers);
  }

  #rest(readers: Reader[]): void {
    const dueAt = now() + ROTATION_MS;
    for (const reader of readers) {
      reader.request = undefined;
      if (reader.isWait) reader.dueAt = dueAt;
      if (!reader.isSettled) this.#resting.add(reader);
    }
    this.#dispatchSoon();
  }

  /** Settles the readers that the response decides. It never rejects. */
  async #send(readers: Reader[], waitMs: number): Promise<void> {
    const transport = this.#transport;
    const request = { readers, controller: new AbortController() };
    for (const reader of readers) reader.request = request;
    const attemptTimeoutMs = transport.settings.attemptTimeoutMs + waitMs;
    // A short request ends in time for the reads that arrive behind it.
    const end = waitMs > 0 ? Infinity : Math.min(now() + transport.settings.timeoutMs, ...readers.map(({ deadline }) => deadline));
    const limits = { deadline: () => end, signal: request.controller.signal };
    const jobs = readers.map(({ subject, isWait }) => ({ ...subject.query(), result: isWait || undefined }));
    const accepts = (body: unknown): boolean => isObject(body) && listOf(jobs.length, "status")(body.jobs);
    try {
      await requireVersion(transport, 15, "reading a job", limits);
      const call = { ...limits, path: "/api/v1/jobs/read", body: JSON.stringify({ jobs, waitMs }), accepts, waitMs, attemptTimeoutMs };
      const { body } = await transport.send<{ jobs: JobEntry[] }>(call);
      body.jobs.forEach((entry, index) => this.#receive(readers[index]!, entry));
    } catch (error) {
      // Reads whose deadlines are close give up together, so that an outage does not cause one request for each.
      const limit = now() + transport.settings.timeoutMs / 20;
      const failed = error instanceof UnavailableError ? readers.filter(({ deadline }) => deadline <= limit) : readers;
      for (const reader of failed) this.#settle(reader).reject(copy(error as QueenError, false));
    }
  }

  #receive(reader: Reader, entry: JobEntry): void {
    const { status, ended, code, error = "the job cannot be read" } = entry;
    if (status !== 200) return this.#settle(reader).reject(refusal(status, error, { code }));
    reader.subject.learn(entry);
    if (ended || !reader.isWait) this.#settle(reader).resolve(entry);
  }
}

/** Removes the readers of one request from the sets. */
function take(sets: Set<Reader>[], isWanted: (reader: Reader) => boolean): Reader[] {
  const taken: Reader[] = [];
  for (const set of sets) {
    for (const reader of set) {
      if (taken.length === JOBS_MAX) return taken;
      if (isWanted(reader) && set.delete(reader)) taken.push(reader);
    }
  }
  return taken;
}

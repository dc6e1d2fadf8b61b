// Asks once a second whether the long jobs of a client's workers have been cancelled. A renewal would tell that much later.

import { describe, type QueenError, UnavailableError } from "./errors.js";
import type { Lane } from "./lease.js";
import { type JobPlace, placeOf, runningCall } from "./steps.js";
import { now, sleepUntil } from "./time.js";
import type { Transport } from "./transport.js";

/** Also the age from which a job is asked about. */
const INTERVAL_MS = 1000;
const READ_TIMEOUT_MS = 3000;
const REFUSAL_PAUSE_MS = 60_000;
const ENTRIES_MAX = 1000;

type Watched = { lanes: () => Lane[]; pausedUntil: number };
type Question = { worker: Watched; lane: Lane; place: JobPlace; dueAt: number };

/** @internal */
export class CancelWatch {
  readonly #workers = new Set<Watched>();
  #end = new AbortController();

  constructor(private readonly transport: Transport) {}

  /** Watches a worker's lanes until the returned function is called. */
  add(lanes: () => Lane[]): () => void {
    const worker = { lanes, pausedUntil: 0 };
    if (this.#workers.add(worker).size === 1) void this.#run((this.#end = new AbortController()).signal);
    return () => void (this.#workers.delete(worker) && this.#workers.size === 0 && this.#end.abort());
  }

  async #run(signal: AbortSignal): Promise<void> {
    for (let time = now(); !signal.aborted; time = now()) {
      const all = [...this.#workers].filter(({ pausedUntil }) => pausedUntil <= time).flatMap(questionsOf);
      const due = all.filter(({ dueAt }) => dueAt <= time);
      for (let first = 0; first < due.length; first += ENTRIES_MAX) await this.#ask(due.slice(first, first + ENTRIES_MAX), signal);
      await sleepUntil((due.length > 0 ? [] : all).reduce((next, { dueAt }) => Math.min(next, dueAt), time + INTERVAL_MS), signal);
    }
  }

  async #ask(questions: Question[], signal: AbortSignal): Promise<void> {
    const call = { ...runningCall(questions.map(({ place }) => place)), repeat: "never", isAside: true, attemptTimeoutMs: READ_TIMEOUT_MS, signal } as const;
    try {
      const { entries } = (await this.transport.send<{ entries: { cancelled: boolean }[] }>(call)).body;
      questions.forEach(({ lane, place }, index) => entries[index]!.cancelled && lane.withdraw(place.offset));
    } catch (error) {
      const isOld = (error as QueenError).status === 404 || (error as QueenError).code === "cluster_version";
      // The worker's own requests report an outage, and the next read follows in a second.
      if (error instanceof UnavailableError && !isOld) return;
      const workers = isOld ? this.#workers : new Set(questions.map(({ worker }) => worker));
      for (const worker of workers) {
        // The refusal can be about any one of them.
        if (!isOld && workers.size > 1) await this.#ask(questions.filter((question) => question.worker === worker), signal);
        else worker.pausedUntil = now() + REFUSAL_PAUSE_MS;
      }
      if (!isOld) this.transport.settings.warnOnce(`a handler may learn of a cancellation only at its next renewal: ${describe(error)}`);
    }
  }
}

function questionsOf(worker: Watched): Question[] {
  return worker.lanes().flatMap((lane) => {
    if (!lane.running || lane.running.isInterrupted) return [];
    const { workplace, message, followers = [], beganAt } = lane.running;
    return [message, ...followers].map((each) => ({ worker, lane, place: placeOf(workplace, each), dueAt: beganAt + INTERVAL_MS }));
  });
}

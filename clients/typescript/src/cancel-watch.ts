// Asks once a second whether the jobs that a client's workers have held for long are cancelled, running or not. A renewal would tell that much later.

import { describe, UnavailableError } from "./errors.js";
import type { Workplace } from "./job.js";
import type { Lane } from "./lease.js";
import { type JobPlace, placeOf, runningCall } from "./steps.js";
import { now, sleepUntil } from "./time.js";
import type { Transport } from "./transport.js";

/** Also the age of a lease from which its jobs are asked about. */
const INTERVAL_MS = 1000;
const READ_TIMEOUT_MS = 3000;
const REFUSAL_PAUSE_MS = 60_000;
const ENTRIES_MAX = 1000;

type Watched = { workplace: Workplace; lanes: () => Lane[]; pausedUntil: number };
type Question = { worker: Watched; lane: Lane; place: JobPlace };

/** @internal */
export class CancelWatch {
  readonly #workers = new Set<Watched>();
  #end = new AbortController();

  constructor(private readonly transport: Transport) {}

  /** Watches a worker's lanes until the returned function is called. */
  add(workplace: Workplace, lanes: () => Lane[]): () => void {
    const worker = { workplace, lanes, pausedUntil: 0 };
    if (this.#workers.add(worker).size === 1) void this.#run((this.#end = new AbortController()).signal);
    return () => void (this.#workers.delete(worker) && this.#workers.size === 0 && this.#end.abort());
  }

  async #run(signal: AbortSignal): Promise<void> {
    for (let time = now(); !signal.aborted; time = now()) {
      const workers = [...this.#workers].filter(({ pausedUntil }) => pausedUntil <= time);
      const all = workers.flatMap((worker) => worker.lanes().map((lane) => ({ worker, lane, dueAt: lane.since + INTERVAL_MS })));
      const due = all.flatMap(({ worker, lane, dueAt }) => (dueAt <= time && lane.cancellation === undefined ? questionsOf(worker, lane) : []));
      for (let first = 0; first < due.length; first += ENTRIES_MAX) await this.#ask(due.slice(first, first + ENTRIES_MAX), signal);
      await sleepUntil((due.length > 0 ? [] : all).reduce((next, { dueAt }) => (dueAt > time ? Math.min(next, dueAt) : next), time + INTERVAL_MS), signal);
    }
  }

  async #ask(questions: Question[], signal: AbortSignal): Promise<void> {
    const call = { ...runningCall(questions.map(({ place }) => place)), repeat: "never", isAside: true, attemptTimeoutMs: READ_TIMEOUT_MS, signal } as const;
    try {
      const { entries } = (await this.transport.send<{ entries: { cancelled: boolean }[] }>(call)).body;
      questions.forEach(({ lane, place }, index) => entries[index]!.cancelled && lane.withdraw(place.offset));
    } catch (error) {
      // The worker's own requests report an outage, and the next read follows in a second.
      if (error instanceof UnavailableError) return;
      const workers = new Set(questions.map(({ worker }) => worker));
      for (const worker of workers) {
        // The refusal can be about any one of them.
        if (workers.size > 1) await this.#ask(questions.filter((question) => question.worker === worker), signal);
        else worker.pausedUntil = now() + REFUSAL_PAUSE_MS;
      }
      this.transport.settings.warnOnce(`a handler may learn of a cancellation only at its next renewal: ${describe(error)}`);
    }
  }
}

/** About the lane's running jobs, and those that wait behind them. */
function questionsOf(worker: Watched, lane: Lane): Question[] {
  const isSettling = lane.running ? lane.running.isInterrupted : lane.isAcking;
  const messages = lane.messages.slice(lane.next + Number(isSettling)).filter((message) => !lane.isWithdrawn(message));
  return messages.map((message) => ({ worker, lane, place: placeOf(worker.workplace, message) }));
}

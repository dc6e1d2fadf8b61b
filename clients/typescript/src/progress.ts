// Writes the progress of a client's jobs in shared requests (rule D5).

import { ForbiddenError, InvalidError, NotFoundError, type QueenError, refusal, UnavailableError } from "./errors.js";
import { coalesced } from "./time.js";
import { detached } from "./tracing.js";
import { batchCall, type Decision, loneCall, TRANSACTIONS_MAX } from "./transaction.js";
import { failureOf, type Transport } from "./transport.js";

const REQUESTS_MAX = 2;
const REQUEST_LENGTH_MAX = 1 << 19;

/** A job's progress. `body` is called when it is sent, and returns the transaction with the newest value. @internal */
export type Report = { isWanted: () => boolean; length: () => number; body: () => string };
type Write = Report & { resolve(isWritten: boolean): void; reject(error: unknown): void };

/** @internal */
export class ProgressWriter {
  readonly #transport: Transport;
  readonly #waiting = new Set<Write>();
  readonly #dispatchSoon = coalesced(() => detached(() => this.#dispatch()));
  #requests = 0;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Makes one attempt. It resolves to false after a transient failure, and rejects after a refusal. */
  write(report: Report): Promise<boolean> {
    this.#dispatchSoon();
    return new Promise((resolve, reject) => this.#waiting.add({ ...report, resolve, reject }));
  }

  #dispatch(): void {
    while (this.#waiting.size > 0 && this.#requests < REQUESTS_MAX) {
      const batch: Write[] = [];
      let length = 0;
      for (const write of this.#waiting) {
        this.#waiting.delete(write);
        length += write.length();
        if (batch.push(write) === Math.min(this.#transport.settings.batchSize, TRANSACTIONS_MAX) || length > REQUEST_LENGTH_MAX) break;
      }
      this.#requests += 1;
      void this.#send(batch).then(() => {
        this.#requests -= 1;
        this.#dispatchSoon();
      });
    }
  }

  async #send(writes: Write[]): Promise<void> {
    try {
      await this.#post(writes.filter((write) => write.isWanted()));
    } catch (error) {
      const isAboutOne = error instanceof InvalidError || error instanceof ForbiddenError || error instanceof NotFoundError;
      for (const write of writes) {
        // A refusal of the whole request says nothing about any one job.
        if (isAboutOne && writes.length > 1) await this.#send([write]);
        else if (!(error instanceof UnavailableError)) write.reject(error);
      }
    }
    // This changes nothing for those that have their outcome.
    for (const write of writes) write.resolve(false);
  }

  async #post(writes: Write[]): Promise<void> {
    if (writes.length === 0) return;
    const bodies = writes.map((write) => write.body());
    const progress = { isWanted: () => writes.some((write) => write.isWanted()), isUncertain: false };
    const { body } = await this.#transport.send({ ...(writes.length === 1 ? loneCall(bodies[0]!) : batchCall(bodies)), repeat: "never", progress });
    // A rollback means a lost lease or a cancellation, which the worker learns by itself.
    if (writes.length === 1) return writes[0]!.resolve(true);
    (body as Decision[]).forEach(({ status, body }, index) => {
      const error = status === 200 ? undefined : this.#refusalOf(status, body);
      if (error) writes[index]!.reject(error);
      else writes[index]!.resolve(status === 200);
    });
  }

  #refusalOf(status: number, body: unknown): QueenError | undefined {
    const { isFinal, reason, code } = failureOf(this.#transport.route!.urls[0]!, status, body);
    return isFinal ? refusal(status, reason, { code }) : undefined;
  }
}

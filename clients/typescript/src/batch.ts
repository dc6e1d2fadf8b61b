// Opens a batch, sends its parts in one request after the other, and seals it.

import { randomUUID } from "node:crypto";
import { type BatchOptions, type BatchStep, FILL_ENDED, type PartOptions, withStep } from "./batch-fields.js";
import { BatchHandle, type BatchReport } from "./batch-handle.js";
import { type Draft, draftOf, encodeJob, type JobItem } from "./enqueue.js";
import { ConflictError, InvalidError } from "./errors.js";
import { requireVersion } from "./features.js";
import type { JobReads } from "./job-reads.js";
import type { JobDefinition } from "./kinds.js";
import { type EnqueueResult, ENQUEUES } from "./producer-routes.js";
import { REQUEST_BYTES_MAX } from "./producer.js";
import { having, type Transport } from "./transport.js";

const REQUEST_PARTS_MAX = 500;

type StepResult = EnqueueResult & { batch: BatchReport | null };
type Send = (step: Omit<BatchStep, "deadlineMs">) => Promise<StepResult>;

/** The batch of `client.batch`. It takes parts until the callback has ended. */
export class Batch<Result = unknown> extends BatchHandle<Result> {
  readonly #transport: Transport;
  readonly #send: Send;
  readonly #messageId: string;
  #parts: string[] = [];
  #bytes = 0;
  /** Settles when the latest part is in the buffer. After one failure it always rejects, so a batch that lacks a part is not sealed. */
  #buffered: Promise<void> = Promise.resolve();
  #phase: "filling" | "sealing" | "abandoned" = "filling";
  #isDuplicate: boolean;

  private constructor(transport: Transport, reads: JobReads, job: JobItem, opened: StepResult, send: Send) {
    super(transport, reads, { ...ENQUEUES.outcomeOf(job, opened), key: job.key });
    this.#transport = transport;
    this.#send = send;
    this.#messageId = opened.messageId;
    this.#isDuplicate = opened.status === "duplicate";
  }

  /** @internal */
  static async run<Result>(transport: Transport, reads: JobReads, draft: Draft, { deadlineMs }: BatchOptions, fill: (batch: Batch<Result>) => unknown): Promise<Batch<Result>> {
    const job = await encodeJob(transport.settings, draft, (item) => item);
    await requireVersion(transport, 15, "a batch");
    const send: Send = async (step) => {
      const body = withStep(job.json, { ...step, deadlineMs });
      return (await transport.send<StepResult>({ path: "/api/v1/jobs/batch", body, accepts: having("added") })).body;
    };
    // It is opened first, so that the callback can read `duplicate` before it does any work.
    const batch = new Batch<Result>(transport, reads, job, await send({ parts: [], seal: false }), send);
    try {
      await fill(batch);
    } catch (error) {
      batch.#phase = "abandoned";
      // No request outlives the call. The callback's error is the one to report.
      await Promise.allSettled([batch.#buffered]);
      throw error;
    }
    batch.#phase = "sealing";
    await batch.#buffered;
    await batch.#flush(true);
    return batch;
  }

  /** Whether the batch was sealed already, by an earlier run or by another producer. Further parts are then ignored. */
  get duplicate(): boolean {
    return this.#isDuplicate;
  }

  /**
   * Adds a part, which needs an ID and a kind that names its group. It throws at once for an invalid argument, and resolves when the
   * part is in the buffer. Await it to bound the memory. Once it has rejected, `client.batch` rejects too, and does not seal.
   */
  enqueue<Payload, PartResult, Data>(definition: JobDefinition<Payload, PartResult, Data>, payload: NoInfer<Payload>, options: PartOptions = {}): Promise<void> {
    if (this.#phase !== "filling") throw new InvalidError(FILL_ENDED);
    const { settings } = this.#transport;
    const part = Promise.resolve(encodeJob(settings, draftOf(settings, "part", definition, payload, options), ({ json }) => json));
    this.#buffered = this.#buffered.then(async () => this.#buffer(await part));
    // `run` reports the first failure, also if the callback does not await this call.
    for (const promise of [part, this.#buffered]) promise.catch(() => {});
    return this.#buffered;
  }

  async #buffer(part: string): Promise<void> {
    const bytes = Buffer.byteLength(part) + 1;
    const isFull = this.#parts.length === REQUEST_PARTS_MAX || this.#bytes + bytes > REQUEST_BYTES_MAX;
    if (isFull && this.#parts.length > 0) await this.#flush(false);
    this.#parts.push(part);
    this.#bytes += bytes;
  }

  async #flush(seal: boolean): Promise<void> {
    const parts = this.#parts;
    this.#parts = [];
    this.#bytes = 0;
    if (this.#isDuplicate || this.#phase === "abandoned") return;
    const { status, batch } = await this.#send({ parts, seal, messageId: this.#messageId, idempotencyKey: seal ? randomUUID() : undefined });
    if (status !== "duplicate") return;
    const ending = batch ? batch.reason : "removed";
    if (ending !== null && ending !== "done") {
      throw new ConflictError(`the batch ${JSON.stringify(this.id)} has ended (${ending}), and takes no further parts`, { code: "batch_ended" });
    }
    this.#isDuplicate = true;
  }
}

// One request with the acks and pops of several workers. Each part has its own pop key and outcome (rule W30).

import type { QueenError } from "./errors.js";
import { Payloads } from "./job.js";
import { type Pop, POP_HEADERS, SEPARATING, type Source } from "./pop.js";
import { type Call, failureOf, isObject, listOf, type Transport, unavailable } from "./transport.js";

/** The API's limit for one request. */
const PARTS_MAX = 64;
/** A request of this length takes no further part. */
const LENGTH_MAX = 256 << 10;

/** One worker's share. `call` has what its attempt would have in a request of its own. */
export interface Part {
  queue: string;
  ackCount: number;
  pop: Pop | undefined;
  call: Omit<Call, "path">;
}

export type PartReply<T> = { body: T; source: Source; sentAt: number };
type Element = { status: number; body?: { next?: { messages?: unknown[] } | null } | null };
type Entry = { call: Part["call"]; text: string; popKey: string | undefined; resolve: (reply: PartReply<unknown>) => void; reject: (error: QueenError) => void };

export class AckParts {
  readonly #transport: Transport;
  readonly #entries: Entry[] = [];
  #length = 0;
  #ackCount = 0;
  /** They apply to every pop, and a batch must not be separated. */
  #headers: Record<string, string> = SEPARATING;

  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** How many more acks it takes. */
  get room(): number {
    return this.#entries.length < PARTS_MAX && this.#length < LENGTH_MAX ? this.#transport.settings.batchSize - this.#ackCount : 0;
  }

  /** Settles when `send` has the part's outcome. */
  add<T>({ queue, ackCount, pop, call }: Part): Promise<PartReply<T>> {
    const popKey = call.popKeys?.next();
    const text = `${JSON.stringify({ queue, popKey, ...pop?.partFields }).slice(0, -1)},"body":${call.body}}`;
    this.#length += text.length;
    this.#ackCount += ackCount;
    if (pop?.headers === POP_HEADERS) this.#headers = POP_HEADERS;
    return new Promise((resolve, reject) => this.#entries.push({ call, text, popKey, resolve: resolve as Entry["resolve"], reject }));
  }

  /** Makes one attempt. Resolves to the failure of the whole request, if any. */
  async send(): Promise<QueenError | undefined> {
    const calls = this.#entries.map(({ call }) => call);
    // A worker that gives up must not end the acks of the others.
    const abandoned = new AbortController();
    const leave = (): void => void (calls.every(({ signal }) => signal?.aborted) && abandoned.abort());
    for (const { signal } of calls) signal?.addEventListener("abort", leave);
    try {
      const { body, text, sentAt } = await this.#transport.send<Element[]>({
        path: "/api/v1/ack/parts",
        body: `{"parts":[${this.#entries.map(({ text }) => text).join(",")}]}`,
        headers: this.#headers,
        accepts: listOf(calls.length, "status"),
        repeat: "never",
        deadline: () => Math.min(...calls.map(({ deadline }) => deadline?.() ?? Infinity)),
        signal: abandoned.signal,
        onWrite: () => calls.forEach(({ onWrite }) => onWrite?.()),
        onFailure: (reason) => calls.forEach(({ onFailure }) => onFailure?.(reason)),
      });
      this.#distribute(body, new Payloads(text), sentAt);
      return undefined;
    } catch (error) {
      for (const entry of this.#entries) fail(entry, error as QueenError);
      return error as QueenError;
    } finally {
      for (const { signal } of calls) signal?.removeEventListener("abort", leave);
    }
  }

  #distribute(elements: Element[], payloads: Payloads, sentAt: number): void {
    let index = 0;
    this.#entries.forEach((entry, at) => {
      const { status, body } = elements[at]!;
      if (entry.call.signal?.aborted) {
        fail(entry, unavailable(undefined, true));
      } else if (status === 200 && isObject(body) && entry.call.accepts(body)) {
        entry.resolve({ body, source: { payloads, index }, sentAt });
      } else {
        const failure = failureOf(this.#transport.route!.urls[0]!, status, body);
        fail(entry, unavailable(failure, failure.isUnknown));
      }
      index += body?.next?.messages?.length ?? 0;
    });
  }
}

/** Releases the part's pop key if that may have a lease (rule W24). */
function fail({ call, popKey, reject }: Entry, error: QueenError): void {
  if (popKey && error.mayHaveTakenEffect && error.status !== 429) call.popKeys!.lost(popKey);
  reject(error);
}

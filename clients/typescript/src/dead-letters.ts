// Lists, replays and deletes dead letters.

/// <reference lib="es2018.asynciterable" preserve="true" />

import { NotFoundError } from "./errors.js";
import { requireJobs } from "./features.js";
import { type MessageHeaders, type Query, segment, text, withQuery } from "./input.js";
import { checkOptions } from "./known-options.js";
import { encodePayload } from "./outgoing.js";
import { payloadTexts } from "./payloads.js";
import { having, type Transport } from "./transport.js";

const PAGE_MAX = 1000;
const FILTER_OPTIONS = new Set(["group", "partition", "key", "from", "to", "error", "where"]);
const LIST_OPTIONS = new Set([...FILTER_OPTIONS, "limit", "offset"]);
const REPLAY_OPTIONS = new Set(["failedGroupOnly", "payload"]);
const REPLAY_ALL_OPTIONS = new Set([...FILTER_OPTIONS, "failedGroupOnly"]);

export interface DeadLetterEntry<T = unknown> {
  /** The argument of `replay`. */
  id: string;
  queue: string;
  partition: string;
  consumerGroup: string;
  transactionId: string;
  /** If the `decode` option refuses the payload, it is decoded as without that option. */
  data: T;
  /** The payload's exact text. */
  json?: string;
  headers?: MessageHeaders;
  errorMessage: string;
  retryCount: number;
  failedAt: string;
}

export interface DeadLetterFilter {
  group?: string;
  partition?: string;
  /** Only the partitions of this customer. The queue needs a separator. */
  key?: string;
  /** Only failures at or after this time. */
  from?: Date;
  /** Only failures before this time. */
  to?: Date;
  /** Only those whose error contains this text. Case matters. */
  error?: string;
  /** Only those that match this filter, such as `headers.kind = 'mail.send'`. */
  where?: string;
}

export interface ReplayOptions {
  /** Whether only the group that failed the message receives the copy. Default: true with the recommended preset. */
  failedGroupOnly?: boolean;
}

async function queryOf(transport: Transport, queue: string, { group, partition, key, from, to, error, where }: DeadLetterFilter): Promise<Query> {
  for (const [name, value] of Object.entries({ key, error, where })) if (value !== undefined) text(name, value);
  const query = { queue: text("queue", queue), consumerGroup: group, partition, key, from, to, error, where };
  if (error !== undefined || where !== undefined) await requireJobs(transport, "a filter by error or where");
  return query;
}

export class DeadLetters {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** One page, with the most recent failure first. `limit` is 100 by default. */
  async list<T = unknown>(
    queue: string,
    options: DeadLetterFilter & { limit?: number; offset?: number } = {},
  ): Promise<DeadLetterEntry<T>[]> {
    checkOptions("list", options, LIST_OPTIONS);
    return this.#page<T>({ ...(await queryOf(this.#transport, queue, options)), limit: options.limit, offset: options.offset });
  }

  /** Every match, with the most recent failure first. `replayAll` replays them in order. */
  async *iterate<T = unknown>(queue: string, filter: DeadLetterFilter = {}): AsyncIterableIterator<DeadLetterEntry<T>> {
    checkOptions("iterate", filter, FILTER_OPTIONS);
    for (let query = await queryOf(this.#transport, queue, filter); ; ) {
      const letters = await this.#newest<T>(query);
      if (letters.length === 0) return;
      // The text has microseconds, which a `Date` would lose.
      query = { ...query, to: letters.at(-1)!.failedAt };
      yield* letters;
    }
  }

  /** The first matches. Those that failed at the same time are never split (rule J4). */
  async #newest<T>(query: Query): Promise<DeadLetterEntry<T>[]> {
    const letters: DeadLetterEntry<T>[] = [];
    for (let offset = 0; ; ) {
      const page = await this.#page<T>({ ...query, limit: PAGE_MAX, offset });
      if (page.length === 0) return letters;
      offset += page.length;
      // A new dead letter shifts the offsets, which repeats a row.
      const last = letters.at(-1);
      letters.push(...page.filter(({ failedAt, id }) => !last || failedAt + id < last.failedAt + last.id));
      const complete = letters.filter(({ failedAt }) => failedAt !== letters.at(-1)!.failedAt);
      if (complete.length > 0) return complete;
    }
  }

  async #page<T>(query: Query): Promise<DeadLetterEntry<T>[]> {
    const path = withQuery("/api/v1/dlq", query);
    const call = { method: "GET", path, accepts: having("messages") };
    const { body, text: response } = await this.#transport.send<{ messages: DeadLetterEntry<T>[] }>(call);
    const [texts, { decode }] = [payloadTexts(response), this.#transport.settings];
    return body.messages.map((letter, index) => {
      const json = texts[index]!;
      try {
        return { ...letter, json, data: decode ? (decode(json) as T) : letter.data };
      } catch {
        // That can be why it is a dead letter.
        return { ...letter, json };
      }
    });
  }

  /** Appends a copy of the message to its partition, and deletes the dead letter. A copy with a new `payload` goes only to the group that failed. */
  async replay(id: string, options: ReplayOptions & { payload?: unknown } = {}): Promise<void> {
    checkOptions("replay", options, REPLAY_OPTIONS);
    const { failedGroupOnly, payload } = options;
    const path = `/api/v1/dlq/${segment("id", id)}/replay`;
    let body = JSON.stringify({ failedGroupOnly });
    if (payload !== undefined) {
      body = `{"failedGroupOnly":${JSON.stringify(failedGroupOnly ?? true)},"payload":${encodePayload(this.#transport.settings, payload)}}`;
      await requireJobs(this.#transport, "a replay with a payload");
    }
    try {
      await this.#transport.send({ path, body, accepts: having("replayedAs") });
    } catch (error) {
      // The attempt whose response was lost has removed the dead letter.
      if (!(error instanceof NotFoundError && error.mayHaveTakenEffect)) throw error;
    }
  }

  /** Replays the current matches, each partition in order, and resolves to their number. */
  async replayAll(queue: string, options: DeadLetterFilter & ReplayOptions = {}): Promise<number> {
    checkOptions("replayAll", options, REPLAY_ALL_OPTIONS);
    const filter = await queryOf(this.#transport, queue, options);
    const send = async (more: Query) => {
      const query = { ...filter, failedGroupOnly: options.failedGroupOnly, ...more };
      const call = { path: withQuery("/api/v1/dlq/replay", query), accepts: having("remaining") };
      return (await this.#transport.send<{ matched: number; remaining: number; to: string }>(call)).body;
    };
    // The dry run fixes the end of the range, so that a repetition does not replay a copy that has failed again.
    const { matched, to } = await send({ dryRun: true });
    for (let remaining = matched; remaining > 0; ) ({ remaining } = await send({ to }));
    return matched;
  }

  /** Deletes every match, and resolves to their number. After a lost response, that number can be too low. */
  async deleteAll(queue: string, filter: DeadLetterFilter = {}): Promise<number> {
    checkOptions("deleteAll", filter, FILTER_OPTIONS);
    const path = withQuery("/api/v1/dlq", await queryOf(this.#transport, queue, filter));
    return (await this.#transport.send<{ deleted: number }>({ method: "DELETE", path, accepts: having("deleted") })).body.deleted;
  }
}

// Lists, replays and deletes dead letters.

/// <reference lib="es2018.asynciterable" preserve="true" />

import { InvalidError, NotFoundError } from "./errors.js";
import { requireVersion } from "./features.js";
import { type MessageHeaders, type Query, segment, text, withQuery } from "./input.js";
import { checkOptions } from "./known-options.js";
import { encodePayload } from "./outgoing.js";
import { payloadTexts } from "./payloads.js";
import { having, type Transport } from "./transport.js";
import { VersionCheck } from "./version.js";

const PAGE_MAX = 1000;
const FILTER_OPTIONS = new Set(["group", "partition", "key", "from", "to", "error", "where"]);
const LIST_OPTIONS = new Set([...FILTER_OPTIONS, "limit", "offset"]);
const REPLAY_OPTIONS = new Set(["failedGroupOnly", "fresh", "payload"]);
const REPLAY_ALL_OPTIONS = new Set([...FILTER_OPTIONS, "failedGroupOnly", "fresh"]);

export interface DeadLetterEntry<T = unknown> {
  /** The argument of `replay`. */
  id: string;
  queue: string;
  partition: string;
  consumerGroup: string;
  transactionId: string;
  /** The position of its message in the partition. */
  offset: number;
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
  /** Whether the job starts without its checkpoint. Default: false. */
  fresh?: boolean;
}

function queryOf(queue: string, { group, partition, key, from, to, error, where }: DeadLetterFilter): Query {
  for (const [name, value] of Object.entries({ key, error, where })) if (value !== undefined) text(name, value);
  return { queue: text("queue", queue), consumerGroup: group, partition, key, from, to, error, where };
}

/** An old node would ignore these filters, and select every dead letter. */
function versionCheckOf({ error, where }: Query): VersionCheck {
  return error === undefined && where === undefined ? VersionCheck.lenient : VersionCheck.strict;
}

/** The field of a request. A node before version 15 would ignore it. */
async function freshOf(transport: Transport, { fresh = false }: ReplayOptions): Promise<true | undefined> {
  if (typeof fresh !== "boolean") throw new InvalidError("invalid fresh: use true or false");
  if (fresh) await requireVersion(transport, 15, "a replay with fresh");
  return fresh || undefined;
}

/** The most recent failure comes first. `total` counts all matches. */
type Page<T> = { letters: DeadLetterEntry<T>[]; total: number };

/** The broker orders the letters of one time by their IDs. */
function oldestFirst<T>(letters: DeadLetterEntry<T>[]): DeadLetterEntry<T>[] {
  return letters.sort((a, b) => (a.failedAt === b.failedAt ? a.offset - b.offset : a.failedAt < b.failedAt ? -1 : 1));
}

/** A microsecond later. The broker's times have six decimals, which a `Date` would lose. */
function justAfter(time: string): string {
  const micros = Number(time.slice(-4, -1)) + 1;
  const date = new Date(Date.parse(`${time.slice(0, -4)}Z`) + Math.floor(micros / 1000));
  return `${date.toISOString().slice(0, -1)}${String(micros % 1000).padStart(3, "0")}Z`;
}

export class DeadLetters {
  readonly #transport: Transport;
  /** The broker's name of the batch to which the lists and `replayAll` are limited. */
  readonly #batch: string | undefined;

  /** @internal */
  constructor(transport: Transport, batch?: string) {
    this.#transport = transport;
    this.#batch = batch;
  }

  /** One page, with the most recent failure first. `limit` is 100 by default. */
  async list<T = unknown>(
    queue: string,
    options: DeadLetterFilter & { limit?: number; offset?: number } = {},
  ): Promise<DeadLetterEntry<T>[]> {
    checkOptions("list", options, LIST_OPTIONS);
    return (await this.#page<T>({ ...queryOf(queue, options), limit: options.limit, offset: options.offset })).letters;
  }

  /** The current matches, with the oldest failure first, so that replaying them one by one keeps the order of each partition (rule J4). */
  async *iterate<T = unknown>(queue: string, filter: DeadLetterFilter = {}): AsyncIterableIterator<DeadLetterEntry<T>> {
    checkOptions("iterate", filter, FILTER_OPTIONS);
    let range: Query = { ...queryOf(queue, filter), limit: PAGE_MAX };
    let page = await this.#page<T>(range);
    if (page.letters.length < page.total) {
      // With a fixed end, a copy that fails again is not visited.
      if (page.letters[0]) range.to = justAfter(page.letters[0].failedAt);
      page = await this.#oldest<T>(range, page.total, page.letters.length);
    }
    while (page.letters.length < page.total) {
      // The page may lack some letters of its newest time, so they are left for the next one.
      const newest = page.letters[0]!.failedAt;
      const older = page.letters.filter(({ failedAt }) => failedAt !== newest);
      const letters = older.length > 0 ? older : await this.#failedAt<T>(range, newest);
      range = { ...range, from: older.length > 0 ? newest : justAfter(newest) };
      yield* oldestFirst(letters);
      page = await this.#oldest<T>(range, page.total - letters.length, 2 * page.letters.length);
    }
    yield* oldestFirst(page.letters);
  }

  /** The last page of a range. `total` and `count` are guesses, because others may delete, and because the broker cuts a large page. */
  async #oldest<T>(range: Query, total: number, count: number): Promise<Page<T>> {
    for (count = Math.min(count || 1, PAGE_MAX); ; ) {
      const offset = Math.max(total - count, 0);
      const page = await this.#page<T>({ ...range, offset });
      const { length } = page.letters;
      if (page.total === 0 || (length > 0 && offset + length >= page.total)) return page;
      [total, count] = [page.total, length || count];
    }
  }

  /** All letters of one time, which can fill several pages. */
  async #failedAt<T>(range: Query, time: string): Promise<DeadLetterEntry<T>[]> {
    let letters: DeadLetterEntry<T>[] = [];
    for (let total = Infinity; letters.length < total; ) {
      const page = await this.#page<T>({ ...range, from: time, to: justAfter(time), offset: letters.length });
      // A deletion has shifted the offsets.
      letters = letters.length > 0 && page.total !== total ? [] : [...letters, ...page.letters];
      total = page.total;
    }
    return letters;
  }

  async #page<T>(query: Query): Promise<Page<T>> {
    const path = withQuery("/api/v1/dlq", { ...query, batch: this.#batch });
    const call = { method: "GET", path, accepts: having("messages"), versionCheck: versionCheckOf(query) };
    const { body, text: response } = await this.#transport.send<{ messages: DeadLetterEntry<T>[]; total: number }>(call);
    const [texts, { decode }] = [payloadTexts(response), this.#transport.settings];
    const letters = body.messages.map((letter, index) => {
      const json = texts[index]!;
      try {
        return { ...letter, json, data: decode ? (decode(json) as T) : letter.data };
      } catch {
        // That can be why it is a dead letter.
        return { ...letter, json };
      }
    });
    return { letters, total: body.total };
  }

  /** Appends a copy of the message to its partition, and deletes the dead letter. A copy with a new `payload` goes only to the group that failed. */
  async replay(id: string, options: ReplayOptions & { payload?: unknown } = {}): Promise<void> {
    checkOptions("replay", options, REPLAY_OPTIONS);
    const { failedGroupOnly, payload } = options;
    const path = `/api/v1/dlq/${segment("id", id)}/replay`;
    const repair = payload === undefined ? undefined : encodePayload(this.#transport.settings, payload);
    const fresh = await freshOf(this.#transport, options);
    let body = JSON.stringify({ failedGroupOnly, fresh });
    if (repair !== undefined) {
      body = `${JSON.stringify({ failedGroupOnly: failedGroupOnly ?? true, fresh }).slice(0, -1)},"payload":${repair}}`;
    }
    const versionCheck = repair === undefined ? VersionCheck.lenient : VersionCheck.strict;
    try {
      await this.#transport.send({ path, body, accepts: having("replayedAs"), versionCheck });
    } catch (error) {
      // The attempt whose response was lost has removed the dead letter.
      if (!(error instanceof NotFoundError && error.mayHaveTakenEffect)) throw error;
    }
  }

  /** Replays the current matches, each partition in order, and resolves to their number. */
  async replayAll(queue: string, options: DeadLetterFilter & ReplayOptions = {}): Promise<number> {
    checkOptions("replayAll", options, REPLAY_ALL_OPTIONS);
    const filter = queryOf(queue, options);
    const fresh = await freshOf(this.#transport, options);
    const send = async (more: Query) => {
      const query = { ...filter, batch: this.#batch, failedGroupOnly: options.failedGroupOnly, fresh, ...more };
      const call = { path: withQuery("/api/v1/dlq/replay", query), accepts: having("remaining"), versionCheck: versionCheckOf(query) };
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
    const query = queryOf(queue, filter);
    const call = { method: "DELETE", path: withQuery("/api/v1/dlq", query), accepts: having("deleted"), versionCheck: versionCheckOf(query) };
    return (await this.#transport.send<{ deleted: number }>(call)).body.deleted;
  }
}

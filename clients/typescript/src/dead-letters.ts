// Lists and replays dead letters.

import { NotFoundError } from "./errors.js";
import { type MessageHeaders, type Query, segment, text, withQuery } from "./input.js";
import { payloadTexts } from "./payloads.js";
import { having, type Transport } from "./transport.js";

export interface DeadLetterEntry<T = unknown> {
  /** The argument of `replay`. */
  id: string;
  queue: string;
  partition: string;
  consumerGroup: string;
  transactionId: string;
  /** If the `decode` option refuses the payload, this is the result of `JSON.parse`. */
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
  /** Only failures at or after this time. */
  from?: Date;
  /** Only failures before this time. */
  to?: Date;
}

export interface ReplayOptions {
  /** Whether only the group that failed the message receives the copy. Default: true with the recommended preset. */
  failedGroupOnly?: boolean;
}

function queryOf(queue: string, { group, partition, from, to }: DeadLetterFilter): Query {
  return { queue: text("queue", queue), consumerGroup: group, partition, from, to };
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
    const path = withQuery("/api/v1/dlq", { ...queryOf(queue, options), limit: options.limit, offset: options.offset });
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

  /** Appends a copy of the message to its partition, and deletes the dead letter. */
  async replay(id: string, { failedGroupOnly }: ReplayOptions = {}): Promise<void> {
    const [path, body] = [`/api/v1/dlq/${segment("id", id)}/replay`, JSON.stringify({ failedGroupOnly })];
    try {
      await this.#transport.send({ path, body, accepts: having("replayedAs") });
    } catch (error) {
      // The attempt whose response was lost has removed the dead letter.
      if (!(error instanceof NotFoundError && error.mayHaveTakenEffect)) throw error;
    }
  }

  /** Replays the dead letters that match when it is called, and resolves to their number. */
  async replayAll(queue: string, options: DeadLetterFilter & ReplayOptions = {}): Promise<number> {
    const send = async (more: Query) => {
      const query = { ...queryOf(queue, options), failedGroupOnly: options.failedGroupOnly, ...more };
      const call = { path: withQuery("/api/v1/dlq/replay", query), accepts: having("remaining") };
      return (await this.#transport.send<{ matched: number; remaining: number; to: string }>(call)).body;
    };
    // The dry run fixes the end of the range, so that a repetition does not replay a copy that has failed again.
    const { matched, to } = await send({ dryRun: true });
    for (let remaining = matched; remaining > 0; ) ({ remaining } = await send({ to }));
    return matched;
  }
}

// Expiring locks and semaphores. Each acquisition has an owner, so that a repeated request finds its own permit.

import { randomUUID } from "node:crypto";
import { integer, text } from "./input.js";
import { isObject, listOf, type Transport } from "./transport.js";

export interface LockOptions {
  ttlSeconds: number;
  /** The number of permits of a semaphore. Default: 1. */
  limit?: number;
  /** Calls with the same owner get the same permit. Default: a random UUID. */
  owner?: string;
}

interface Permit {
  acquired?: boolean;
  renewed?: boolean;
  slot: number;
  token: number;
  guard: object;
}

async function send(transport: Transport, operation: object): Promise<Permit> {
  const accepts = (body: unknown) => isObject(body) && listOf(1, "op")(body.results);
  const reply = await transport.send<{ results: [Permit] }>({ path: "/api/v1/locks", body: JSON.stringify([operation]), accepts });
  return reply.body.results[0];
}

/** A permit. It expires after its TTL unless it is renewed. */
export class Lock {
  readonly #transport: Transport;
  readonly #ttlSeconds: number;
  #permit: Permit;
  /** The last operation. A renewal changes the token, so the next operation waits for it. */
  #last: Promise<unknown> = Promise.resolve();
  readonly name: string;
  readonly owner: string;

  /** @internal */
  constructor(transport: Transport, name: string, owner: string, ttlSeconds: number, permit: Permit) {
    this.#transport = transport;
    this.#ttlSeconds = ttlSeconds;
    this.#permit = permit;
    this.name = name;
    this.owner = owner;
  }

  /** The fencing token. It increases with every grant and renewal. */
  get token(): number {
    return this.#permit.token;
  }

  /** @internal The KV operation that fails unless the permit still has this token. */
  get condition(): object {
    return this.#permit.guard;
  }

  /** Starts the TTL again. Resolves to false if the lock is lost. */
  renew(): Promise<boolean> {
    return this.#inTurn(async () => {
      const permit = await this.#send({ op: "renew", owner: this.owner, ttlSeconds: this.#ttlSeconds });
      if (permit.renewed) this.#permit = permit;
      return permit.renewed === true;
    });
  }

  /** Does nothing if the lock is lost or already released. */
  async release(): Promise<void> {
    await this.#inTurn(() => this.#send({ op: "release" }));
  }

  #send(fields: object): Promise<Permit> {
    return send(this.#transport, { ...fields, name: this.name, slot: this.#permit.slot, token: this.token });
  }

  #inTurn<T>(operation: () => Promise<T>): Promise<T> {
    const result = this.#last.then(operation, operation);
    this.#last = result;
    return result;
  }
}

export class Locks {
  readonly #transport: Transport;

  /** @internal */
  constructor(transport: Transport) {
    this.#transport = transport;
  }

  /** Does not wait: resolves to `undefined` if every permit is held. */
  async acquire(name: string, options: LockOptions): Promise<Lock | undefined> {
    const ttlSeconds = integer("ttlSeconds", options?.ttlSeconds, 1);
    const [limit, owner] = [integer("limit", options.limit ?? 1, 1), text("owner", options.owner ?? randomUUID())];
    const permit = await send(this.#transport, { op: "acquire", name: text("name", name), ttlSeconds, limit, owner });
    return permit.acquired ? new Lock(this.#transport, name, owner, ttlSeconds, permit) : undefined;
  }
}

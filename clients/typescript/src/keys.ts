// Limits, pauses, purges and the backlog of one customer's key (rule K1).

import { randomUUID } from "node:crypto";
import { describe, ForbiddenError, InvalidError } from "./errors.js";
import { segment, text, withQuery } from "./input.js";
import { checkOptions } from "./known-options.js";
import { now } from "./time.js";
import { having, isObject, type Transport } from "./transport.js";
import { VersionCheck } from "./version.js";

/** How long the check of the separator may delay a call that has succeeded. */
const CHECK_MS = 5000;
const DEFAULT_LIMITS = ["ratePerSecond", "burst", "maxInFlight", "maxBacklog"];
const TEXT_SETTINGS = ["separator", "share"];
const LIMITS = [...DEFAULT_LIMITS, "priority", "weight"];

export interface KeyOptions {
  /** Default: every consumer group. */
  group?: string;
}

/** An omitted field keeps its value, and `null` removes it. */
export interface KeyLimits {
  /** Delivered messages per second. */
  ratePerSecond?: number | null;
  /** Messages that may be delivered at once after an idle period. */
  burst?: number | null;
  /** Leased partitions. */
  maxInFlight?: number | null;
  /** Unconsumed messages beyond which pushes are refused. */
  maxBacklog?: number | null;
  /** A higher one goes first. */
  priority?: number | null;
  /** The key's share among those of its priority. */
  weight?: number | null;
}

/** The settings of all keys. An omitted field keeps its value, and `null` removes it. */
export interface KeySettings extends Omit<KeyLimits, "priority" | "weight"> {
  /** A partition's key is its name up to the first separator. Spread jobs need `/`. */
  separator?: string | null;
  /** What keys share by weight: the delivered messages (the default), or the workers' time. */
  share?: "messages" | "time" | null;
}

/** A key's unconsumed messages, and why its most urgent partition waits. */
export interface KeyBacklog {
  backlog: number;
  inFlight: number;
  partitions: number;
  heldPartitions: number;
  oldestWaitSeconds: number;
  paused: boolean;
  needsAttention: boolean;
  reason: string | null;
  explanation: string | null;
  ratePerSecond: number | null;
  maxInFlight: number | null;
  maxBacklog: number | null;
  /** Its recent part of the workers' time, from 0 to 1. */
  workerShare: number | null;
  /** How long one of its messages is usually leased. */
  jobSeconds: number | null;
}

/** The counts of a purge. `pending` of the `messages` were not consumed yet. */
export interface Purged {
  partitions: number;
  messages: number;
  pending: number;
  bytes: number;
  timers: number;
  /** The timers that will still push to the key. */
  timersLeft: number;
}

export interface PurgeOptions {
  /** Also cancel the key's delayed jobs. Recurring timers stay. */
  timers?: boolean;
}

const PURGE_OPTIONS = new Set(["timers"]);

const NO_BACKLOG: KeyBacklog = {
  backlog: 0,
  inFlight: 0,
  partitions: 0,
  heldPartitions: 0,
  oldestWaitSeconds: 0,
  paused: false,
  needsAttention: false,
  reason: null,
  explanation: null,
  ratePerSecond: null,
  maxInFlight: null,
  maxBacklog: null,
  workerShare: null,
  jobSeconds: null,
};

type Scope = { queue: string; key: string; consumerGroup: string | undefined };

/** A misspelt option is refused, because ignoring it would widen the scope. @internal */
export function scopeOf(queue: string, key: string, options: KeyOptions): Scope {
  if (typeof options !== "object" || options === null || Object.keys(options).some((name) => name !== "group")) {
    throw new InvalidError(`invalid options ${JSON.stringify(options)}: use { group }`);
  }
  const consumerGroup = options.group === undefined ? undefined : text("group", options.group);
  return { queue: text("queue", queue), key: text("key", key), consumerGroup };
}

/** @internal */
export async function changeLimits(transport: Transport, { queue, key, consumerGroup }: Scope, limits: KeyLimits | null): Promise<void> {
  const given = Object.entries(limits ?? {}).filter(([, value]) => value !== undefined);
  const isValid = given.every(([name, value]) => LIMITS.includes(name) && isLimit(value));
  if (limits !== null && (given.length === 0 || !isValid)) {
    throw new InvalidError(`invalid limits: give a finite number or null for one or more of ${LIMITS.join(", ")}`);
  }
  await patchLimits(transport, queue, consumerGroup, { keys: { [key]: limits } });
  if (limits !== null) await checkSeparator(transport, queue);
}

/** @internal */
export async function configureKeys(transport: Transport, queue: string, { group, ...perKey }: KeySettings & KeyOptions): Promise<void> {
  const given = Object.entries<unknown>(perKey).filter(([, value]) => value !== undefined);
  const isValid = given.every(([name, value]) =>
    TEXT_SETTINGS.includes(name) ? value === null || typeof value === "string" : DEFAULT_LIMITS.includes(name) && isLimit(value),
  );
  if (given.length === 0 || !isValid) {
    throw new InvalidError(`invalid settings: give a string or null for ${TEXT_SETTINGS.join(", ")}, or a finite number or null for ${DEFAULT_LIMITS.join(", ")}`);
  }
  await patchLimits(transport, queue, group === undefined ? undefined : text("group", group), { perKey });
  await checkSeparator(transport, queue);
}

/** JSON would turn NaN into null, which removes the limit. */
function isLimit(value: unknown): boolean {
  return value === null || Number.isFinite(value);
}

async function patchLimits(transport: Transport, queue: string, consumerGroup: string | undefined, patch: object): Promise<void> {
  const path = withQuery(`/api/v1/limits/${segment("queue", queue)}`, { consumerGroup });
  await transport.send({ method: "PATCH", path, body: JSON.stringify(patch), headers: { prefer: "return=minimal" }, accepts: isObject });
}

/** @internal */
export async function switchKey(transport: Transport, action: "pause" | "resume", scope: Scope): Promise<void> {
  await transport.send({ path: `/api/v1/${action}`, body: JSON.stringify(scope), accepts: having("paused"), versionCheck: VersionCheck.strict });
  if (action === "pause") await checkSeparator(transport, scope.queue);
}

/** @internal */
export async function purgeKey(transport: Transport, scope: Scope, options: PurgeOptions): Promise<Purged> {
  if (Object.hasOwn(Object(options) as object, "group")) throw new InvalidError("a purge removes messages for all groups: give no group");
  checkOptions("purgeKey", options, PURGE_OPTIONS);
  const body = JSON.stringify({ ...scope, timers: options.timers || undefined, idempotencyKey: randomUUID() });
  const reply = await transport.send<Purged>({ path: "/api/v1/purge", body, accepts: having("pending") });
  await checkSeparator(transport, scope.queue);
  const { partitions, messages, pending, bytes, timers = 0, timersLeft = 0 } = reply.body;
  return { partitions, messages, pending, bytes, timers, timersLeft };
}

/** @internal */
export async function keyBacklog(transport: Transport, scope: Scope): Promise<KeyBacklog> {
  const path = withQuery("/api/v1/resources/keys", scope);
  const { body } = await transport.send<{ keys: KeyBacklog[] }>({ method: "GET", path, accepts: having("keys") });
  if (!body.keys[0]?.partitions) await checkSeparator(transport, scope.queue);
  return { ...NO_BACKLOG, ...body.keys[0] };
}

/** Warns if the queue's separator leaves spread jobs outside their keys (rule K2). */
async function checkSeparator(transport: Transport, queue: string): Promise<void> {
  const end = now() + CHECK_MS;
  const read = async <T>(path: string) => (await transport.send<T>({ method: "GET", path, accepts: isObject, deadline: () => end })).body;
  const subject = `the separator of queue ${JSON.stringify(queue)}`;
  try {
    const { perKey } = await read<{ perKey?: { separator?: string } }>(`/api/v1/limits/${segment("queue", queue)}`);
    if ((perKey?.separator ?? "/") === "/") return;
    const { keys } = await read<{ keys: unknown[] }>(withQuery("/api/v1/resources/keys", { queue, search: "/spread", limit: 1 }));
    if (keys.length > 0) transport.log(`${subject} is not "/", so its keys do not cover the jobs that were pushed with key and spread`);
  } catch (error) {
    // A token for some partitions or groups may not read the limits.
    if (!(error instanceof ForbiddenError)) transport.log(`cannot check ${subject}: ${describe(error)}`);
  }
}

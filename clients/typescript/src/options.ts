// The options of a client and of a queue.

import { describe, InvalidError } from "./errors.js";
import { integer } from "./input.js";
import type { Middleware } from "./outgoing.js";
import { TIMER_MAX_MS } from "./time.js";

export interface Logger {
  warn(message: string): void;
}

export interface ClientOptions {
  /** Returns the bearer token. It is called for the first request, and again after a 401. */
  token?: () => string | Promise<string>;
  /** How long a call is repeated, including its time in the buffer. Default: 60,000. */
  timeoutMs?: number;
  /** How long one attempt may take, in addition to the wait of a long poll. Default: 10,000. */
  attemptTimeoutMs?: number;
  /** The most pushes or acks in one request. 1 turns batching off. Default: 1,000. */
  batchSize?: number;
  /** The capacity of the push buffer in messages. Default: 10,000. */
  bufferSize?: number;
  /** The capacity of the push buffer in bytes. Default: 16 MiB. */
  bufferBytes?: number;
  /** Whether to use OpenTelemetry if it is installed. Default: true. */
  tracing?: boolean;
  /** Receives the broker's warnings, and the failures that a worker survives. Default: `console`. */
  logger?: Logger;
  /** Sends the requests instead of the library's own connections. It is slower. */
  fetch?: typeof fetch;
  /** For a private certificate authority or a client certificate. */
  tls?: TlsOptions;
  /** Code around pushes and handlers, the outermost first. */
  middleware?: readonly Middleware[];
  /** Turns a payload into JSON text. Default: `JSON.stringify`. */
  encode?: (data: unknown) => string;
  /** Turns JSON text into a payload. If it throws, that message fails. Default: `JSON.parse`. */
  decode?: (json: string) => unknown;
}

/** As for `tls.connect` in Node.js. */
export interface TlsOptions {
  ca?: string | Uint8Array | (string | Uint8Array)[];
  cert?: string | Uint8Array;
  key?: string | Uint8Array;
  passphrase?: string;
  servername?: string;
}

type Optional = "token" | "fetch" | "tls" | "encode" | "decode";

/** @internal */
export interface Settings extends Required<Omit<ClientOptions, Optional | "middleware" | "logger">>, Pick<ClientOptions, Optional> {
  pushMiddleware: Middleware[];
  handleMiddleware: Middleware[];
  log(message: string): void;
  warnOnce(message: string): void;
  /** Warns of each option that is not known. */
  checkOptions(subject: string, options: object, known: ReadonlySet<string>): void;
}

const WARNINGS_MAX = 256;
const FUNCTIONS = ["token", "fetch", "encode", "decode"] as const;
const OPTIONS = new Set([
  ...FUNCTIONS,
  ...["timeoutMs", "attemptTimeoutMs", "batchSize", "bufferSize", "bufferBytes", "tracing", "logger", "tls", "middleware"],
]);
/** What to use instead of the options of other libraries. */
const ADVICE = new Map([
  ["jobId", "transactionId"],
  ["groupId", "partition"],
  ["delay", "pushLater with delayMs"],
  ["delayMs", "pushLater"],
  ["debounce", "pushLater"],
  ["attempts", "the queue's retryLimit"],
  ["backoff", "the queue's retryDelay and retryBackoff"],
  ["lockDuration", "leaseSeconds"],
]);

function isMiddleware(value: unknown): boolean {
  const { push, handle } = Object(value) as Record<string, unknown>;
  const given = [push, handle].filter((it) => it !== undefined);
  return !Array.isArray(value) && given.length > 0 && given.every((it) => typeof it === "function");
}

/** @internal */
export function settingsOf(options: ClientOptions): Settings {
  const { token, fetch, tls, encode, decode, middleware = [] } = options;
  const [logger, warnings] = [options.logger ?? console, new Set<string>()];
  for (const name of FUNCTIONS) {
    if (typeof (options[name] ?? Function) !== "function") throw new InvalidError(`invalid ${name} option: use a function`);
  }
  if (fetch && tls) throw new InvalidError("give either fetch or tls");
  if (!Array.isArray(middleware) || !middleware.every(isMiddleware)) {
    throw new InvalidError("invalid middleware: use a list of objects that have a push or a handle function");
  }
  const settings: Settings = {
    token,
    fetch,
    tls: tls && { ca: tls.ca, cert: tls.cert, key: tls.key, passphrase: tls.passphrase, servername: tls.servername },
    encode,
    decode,
    timeoutMs: integer("timeoutMs", options.timeoutMs ?? 60_000, 1),
    attemptTimeoutMs: integer("attemptTimeoutMs", options.attemptTimeoutMs ?? 10_000, 1, TIMER_MAX_MS - 60_000),
    batchSize: integer("batchSize", options.batchSize ?? 1000, 1, 131_072),
    bufferSize: integer("bufferSize", options.bufferSize ?? 10_000, 1),
    bufferBytes: integer("bufferBytes", options.bufferBytes ?? 16 << 20, 1),
    tracing: options.tracing ?? true,
    pushMiddleware: (middleware as Middleware[]).filter((it) => it.push !== undefined),
    handleMiddleware: (middleware as Middleware[]).filter((it) => it.handle !== undefined),
    log(message) {
      try {
        logger.warn(`queen: ${message}`);
      } catch (error) {
        // A broken logger must not turn a stored message into a failed call.
        process.emitWarning(`queen: ${message} (the logger failed: ${describe(error)})`);
      }
    },
    warnOnce(message) {
      if (warnings.has(message)) return;
      if (warnings.size === WARNINGS_MAX) warnings.delete(warnings.values().next().value!);
      warnings.add(message);
      settings.log(message);
    },
    checkOptions(subject, given, known) {
      if (typeof given !== "object" || given === null) throw new InvalidError(`invalid ${subject} options: use an object`);
      for (const name in given) {
        if (known.has(name)) continue;
        const advice = ADVICE.has(name) ? `: use ${ADVICE.get(name)}` : "";
        settings.warnOnce(`the ${subject} option ${JSON.stringify(name)} is unknown and has no effect${advice}`);
      }
    },
  };
  settings.checkOptions("client", options, OPTIONS);
  if (tls) settings.checkOptions("tls", tls, new Set(Object.keys(settings.tls!)));
  return settings;
}

interface QueueValues {
  /**
   * `recommended` retries with backoff and limits deliveries. `jobs` also sets `unorderedSpread`, and lets the keys of a queue
   * without limits share the workers' time.
   */
  preset: "none" | "recommended" | "jobs";
  /** In seconds. A worker of this library uses its own `leaseSeconds`. */
  leaseTime: number;
  retryLimit: number;
  /** In milliseconds. */
  retryDelay: number;
  retryBackoff: number;
  /** In milliseconds. */
  retryDelayMax: number;
  retryJitter: number;
  maxDeliveries: number;
  onRetriesExhausted: "dlq" | "hold";
  deadLetterQueue: boolean;
  dlqAfterMaxRetries: boolean;
  /** 0 disables deduplication, so that a repeated push can be stored twice. */
  dedupWindowSeconds: number;
  /** Whether the jobs of a `spread` partition run and are retried independently. */
  unorderedSpread: boolean;
  /** In seconds. */
  delayedProcessing: number;
  /** In seconds. */
  windowBuffer: number;
  retentionEnabled: boolean;
  retentionSeconds: number;
  completedRetentionSeconds: number;
  consumedRetentionSeconds?: number;
  maxWaitTimeSeconds: number;
  retentionBytes: number;
  compaction: boolean;
  compactionLagSeconds: number;
  tombstoneRetentionSeconds: number;
  retentionSinkHold: string;
  retentionSinkHoldMaxSeconds: number;
  namespace: string;
  task: string;
  encryptionEnabled: boolean;
  /** Whether the broker records each job's failures, for `findJob`. */
  timeline: boolean;
  /** Whether a pop is refused if nobody has declared its group. */
  declaredGroupsOnly: boolean;
}

/** The options of `POST /api/v1/configure`. An omitted option keeps its value, and `null` resets it. */
export type QueueOptions = { [Name in keyof QueueValues]?: QueueValues[Name] | null };

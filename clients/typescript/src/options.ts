// The options of a client.

import { describe, InvalidError } from "./errors.js";
import { integer } from "./input.js";
import { checkOptions } from "./known-options.js";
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
  /** The most pushes, jobs, acks or transactions in one request. 1 turns batching off. Default: 1,000. */
  batchSize?: number;
  /** The capacity of the push buffer in messages. Enqueues have a second buffer of that size. Default: 10,000. */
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
  /** Turns a payload into JSON text. Default: like `JSON.stringify`, with `bigint`. */
  encode?: (data: unknown) => string;
  /**
   * Turns JSON text into a payload. If it throws, that message fails. Default: like `JSON.parse`,
   * with a `bigint` for each integer from 2^53.
   */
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
}

const WARNINGS_MAX = 256;
const FUNCTIONS = ["token", "fetch", "encode", "decode"] as const;
const OPTIONS = new Set([
  ...FUNCTIONS,
  ...["timeoutMs", "attemptTimeoutMs", "batchSize", "bufferSize", "bufferBytes", "tracing", "logger", "tls", "middleware"],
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
  };
  checkOptions("client", options, OPTIONS);
  if (tls) checkOptions("tls", tls, new Set(Object.keys(settings.tls!)));
  return settings;
}

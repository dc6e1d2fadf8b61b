// Sends a request until it succeeds, is refused or reaches its deadline: failover, backoff, tokens and warnings.

import { hostname } from "node:os";
import { copy, describe, InvalidError, type QueenError, refusal, UnavailableError } from "./errors.js";
import type { Settings } from "./options.js";
import { now, sleepUntil, untilAborted } from "./time.js";

const PAUSE_MIN_MS = 50;
const PAUSE_MAX_MS = 5000;
const WARNINGS_MAX = 256;
const IDEMPOTENCY_VERSION = 8;
/** Failures that happen before a request is written. */
const NOT_SENT = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];
/** A request that is too large stays so, whoever refuses it. These responses need not be JSON. */
const TOO_LARGE = [413, 414, 431];
const CONSUMER = `${hostname().replace(/[^!-~]/g, "_")}:${process.pid}`;

export interface Call {
  /** Default: POST. */
  method?: string;
  /** From the root of the broker, with the query. */
  path: string;
  body?: string;
  /** Whether the JSON of a 2xx response is the broker's. After a 204 the argument is `undefined`. */
  accepts(body: unknown): boolean;
  /** A time of `now`. It is read again after each attempt. Default: the client's timeout from now. */
  deadline?: () => number;
  /** Default: `always`. With `unsent`, the call ends at the first attempt that may have taken effect. */
  repeat?: "always" | "unsent" | "never";
  attemptTimeoutMs?: number;
  pauseMaxMs?: number;
  /** Ends the repetitions, but lets a running attempt finish. Default: `signal`. */
  stop?: AbortSignal;
  /** Aborts a running attempt. */
  signal?: AbortSignal;
  onFailure?: (reason: string) => void;
}

export interface Reply<T> {
  body: T;
  /** When the successful attempt began. */
  sentAt: number;
  /** Whether an earlier attempt may have taken effect too. */
  isRepeated: boolean;
}

interface Endpoint {
  url: string;
  /** The end of its `Retry-After`. */
  notBefore: number;
}

interface Token {
  /** Counts the calls of the callback. */
  number: number;
  value: Promise<string>;
}

interface Failure {
  reason: string;
  isUnknown: boolean;
  isFinal?: boolean;
  status?: number;
  code?: string;
  cause?: unknown;
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

/** Accepts an object that has the given field. */
export function having(field: string): (body: unknown) => boolean {
  return (body) => isObject(body) && field in body;
}

/** Accepts a list of `length` objects that have the given field. */
export function listOf(length: number, field: string): (body: unknown) => boolean {
  return (body) => Array.isArray(body) && body.length === length && body.every(having(field));
}

export class Transport {
  readonly settings: Settings;
  readonly #endpoints: Endpoint[];
  readonly #warnings = new Set<string>();
  #current = 0;
  #token: Token | undefined;
  #tokensFetched = 0;
  #hasIdempotency = false;

  constructor(urls: string | readonly string[], settings: Settings) {
    const list = typeof urls === "string" ? [urls] : urls;
    if (!list?.length) throw new InvalidError("a client needs at least one URL");
    if (settings.token !== undefined && typeof settings.token !== "function") {
      throw new InvalidError("invalid token option: use a function that returns the token");
    }
    this.#endpoints = list.map((url) => ({ url: baseUrl(url), notBefore: 0 }));
    this.settings = settings;
  }

  async send<T>(call: Call): Promise<Reply<T>> {
    const { stop = call.signal, repeat = "always", pauseMaxMs = PAUSE_MAX_MS } = call;
    const end = now() + this.settings.timeoutMs;
    const deadline = call.deadline ?? (() => end);
    let failure: Failure = { reason: "it was not sent before its deadline", isUnknown: false };
    let mayHaveTakenEffect = false;
    let staleTokens = this.#tokensFetched;
    let [failures, pauses, resumeAt] = [0, 0, 0];
    for (;;) {
      const index = this.#choose(failure.status === 429);
      const endpoint = this.#endpoints[index]!;
      if (!stop?.aborted && now() < deadline() && now() < Math.max(resumeAt, endpoint.notBefore)) {
        await sleepUntil(Math.min(Math.max(resumeAt, endpoint.notBefore), deadline()), stop);
        continue;
      }
      if (stop?.aborted || now() >= deadline()) break;
      const [token, sentAt] = [this.#currentToken(), now()];
      const timeoutMs = Math.min(call.attemptTimeoutMs ?? this.settings.attemptTimeoutMs, deadline() - sentAt);
      const outcome = await this.#attempt(call, endpoint, token, timeoutMs);
      if ("body" in outcome) return { body: outcome.body as T, sentAt, isRepeated: mayHaveTakenEffect };
      failure = outcome;
      mayHaveTakenEffect ||= failure.isUnknown;
      if (failure.status === 401) this.#discard(token);
      if (failure.isFinal) {
        if (failure.status === 401 && token && token.number <= staleTokens) continue;
        throw refusal(failure.status!, failure.reason, { code: failure.code, mayHaveTakenEffect });
      }
      if (stop?.aborted) break;
      call.onFailure?.(failure.reason);
      // A token can expire during an outage.
      staleTokens = this.#tokensFetched;
      // Concurrent calls that fail at the same URL move on by one URL together.
      if (failure.status !== 429 && this.#current === index) this.#current = (index + 1) % this.#endpoints.length;
      if (repeat === "never" || (repeat === "unsent" && mayHaveTakenEffect)) break;
      if (failure.status === 429 || ++failures % this.#endpoints.length === 0) {
        resumeAt = now() + Math.min(PAUSE_MIN_MS * 2 ** pauses++, pauseMaxMs) * (1 - Math.random() / 2);
      }
    }
    const { reason, status, code, cause } = failure;
    throw new UnavailableError(`the request failed: ${reason}`, { status, code, cause, mayHaveTakenEffect });
  }

  /** Refuses a broker that would ignore an idempotency key, and so commit a repeated transaction twice. */
  async requireIdempotency(): Promise<void> {
    if (this.#hasIdempotency) return;
    const accepts = (body: unknown) => isObject(body) && having("kinds")(body.raft);
    const { body } = await this.send<{ raft: { kinds: number } }>({ method: "GET", path: "/health", accepts }).catch(
      (error: QueenError) => Promise.reject(copy(error, false)),
    );
    if (body.raft.kinds < IDEMPOTENCY_VERSION) {
      throw new InvalidError("this write needs cluster version 8: upgrade every node first", { code: "cluster_version" });
    }
    this.#hasIdempotency = true;
  }

  /** Keeps the current URL, unless it has asked for a pause and another is free sooner. A 429 is repeated where it came from. */
  #choose(isThrottled: boolean): number {
    const freeAt = (index: number) => Math.max(this.#endpoints[index]!.notBefore, time);
    const [time, first] = [now(), this.#current];
    for (let step = 1; step < this.#endpoints.length && !isThrottled; step++) {
      const index = (first + step) % this.#endpoints.length;
      if (freeAt(index) < freeAt(this.#current)) this.#current = index;
    }
    return this.#current;
  }

  #currentToken(): Token | undefined {
    const callback = this.settings.token;
    if (callback) this.#token ??= { number: ++this.#tokensFetched, value: Promise.resolve().then(callback) };
    return this.#token;
  }

  #discard(token: Token | undefined): void {
    if (this.#token === token) this.#token = undefined;
  }

  async #attempt(call: Call, endpoint: Endpoint, token: Token | undefined, timeoutMs: number): Promise<{ body: unknown } | Failure> {
    const controller = new AbortController();
    const abort = () => controller.abort(new Error(`no response within ${Math.ceil(timeoutMs)} ms`));
    const timer = setTimeout(abort, Math.ceil(timeoutMs));
    call.signal?.addEventListener("abort", abort);
    try {
      const headers: Record<string, string> = { "content-type": "application/json", "x-queen-consumer": CONSUMER };
      try {
        if (token) headers.authorization = bearer(await untilAborted(token.value, controller.signal), controller.signal);
      } catch (cause) {
        this.#discard(token);
        return { reason: `the token callback failed: ${describe(cause)}`, isUnknown: false, cause };
      }
      const { method = "POST", body } = call;
      const init = { method, headers, body, redirect: "manual", signal: controller.signal } as const;
      const response = await this.settings.fetch(endpoint.url + call.path, init);
      return this.#read(call, endpoint, response, await response.text());
    } catch (error) {
      const cause = error instanceof TypeError && error.cause ? error.cause : error;
      const code = isObject(cause) ? String(cause.code) : "";
      const isUnknown = !NOT_SENT.includes(code);
      return { reason: `${endpoint.url}: ${isUnknown ? describe(cause) : code}`, isUnknown, cause };
    } finally {
      clearTimeout(timer);
      call.signal?.removeEventListener("abort", abort);
    }
  }

  #read(call: Call, endpoint: Endpoint, response: Response, text: string): { body: unknown } | Failure {
    const { status, headers } = response;
    const body = parse(text);
    this.#warn(headers.get("queen-warning"));
    if (response.ok && (body !== undefined || status === 204) && call.accepts(body)) return { body };
    endpoint.notBefore = Math.max(endpoint.notBefore, now() + retryAfterMs(headers.get("retry-after")));
    if (status < 400 || !isObject(body) || typeof body.error !== "string") {
      if (TOO_LARGE.includes(status)) return { reason: "the request is too large", isUnknown: false, isFinal: true, status };
      return { reason: `${endpoint.url}: the response with status ${status} is not the broker's`, isUnknown: true, status };
    }
    // The KV, lock and timer routes have the code in `reason` and the message in `detail`.
    const code = [body.code, body.reason].find((field) => typeof field === "string");
    const message = typeof body.detail === "string" ? body.detail : body.error;
    const isFinal = status < 500 && status !== 408 && status !== 429;
    const reason = isFinal ? message : `${endpoint.url}: ${status} ${message}`;
    return { reason, isUnknown: status >= 500 || status === 408, isFinal, status, code };
  }

  #warn(header: string | null): void {
    if (header === null) return;
    // `fetch` joins repeated headers with commas. A comma inside quotes or parentheses separates nothing.
    for (const part of header.match(/(?:"(?:\\.|[^"\\])*"|\([^)]*\)|[^,]|,(?! ))+/g) ?? []) {
      const warning = part.trim();
      if (this.#warnings.has(warning)) continue;
      if (this.#warnings.size === WARNINGS_MAX) this.#warnings.delete(this.#warnings.values().next().value!);
      this.#warnings.add(warning);
      this.log(warning);
    }
  }

  log(message: string): void {
    try {
      this.settings.logger.warn(`queen: ${message}`);
    } catch (error) {
      // A broken logger must not turn a stored message into a failed call.
      process.emitWarning(`queen: ${message} (the logger failed: ${describe(error)})`);
    }
  }
}

function baseUrl(text: string): string {
  const url = URL.canParse(text) ? new URL(text) : undefined;
  if (url?.username || url?.password) throw new InvalidError("invalid URL: remove its credentials, and use the token option");
  if (!url || !["http:", "https:"].includes(url.protocol) || url.search || url.hash) {
    throw new InvalidError(`invalid URL ${JSON.stringify(text)}: use the form http://localhost:6632`);
  }
  return url.origin + url.pathname.replace(/\/+$/, "");
}

/** The error does not quote the token. */
function bearer(token: unknown, timeout: AbortSignal): string {
  timeout.throwIfAborted();
  if (typeof token === "string" && /^[ -~]+$/.test(token.trim())) return `Bearer ${token.trim()}`;
  throw new Error("it must return a non-empty string of printable ASCII");
}

function parse(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

/** The header has seconds or a date. */
function retryAfterMs(header: string | null): number {
  if (header === null) return 0;
  return (/^\d+(\.\d+)?$/.test(header) ? Number(header) * 1000 : Date.parse(header) - Date.now()) || 0;
}

// Sends a request until it succeeds, is refused or reaches its deadline: failover, backoff, tokens and warnings.

import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { Contact, Transfer } from "./contact.js";
import { describe, InvalidError, isFull, refusal, UnavailableError } from "./errors.js";
import { parseExact } from "./exact-json.js";
import { type Connector, connectorFor, type Exchange, type HttpResponse, usesFetch } from "./http.js";
import { findLeader } from "./leader.js";
import type { Settings, TlsOptions } from "./options.js";
import { Permits } from "./permits.js";
import { type Known, Probe } from "./probe.js";
import { now, sleepUntil } from "./time.js";
import { VersionCheck, versionOf } from "./version.js";

/** Distinguishes containers that have the same host name and process ID. */
const INSTANCE: string = hostname() === "localhost" || process.pid < 100 ? `:${randomBytes(3).toString("hex")}` : "";

/** The name under which the broker shows this process. @internal */
export const CONSUMER_NAME = `${hostname().replace(/[^!-~]/g, "_").slice(0, 112)}:${process.pid}${INSTANCE}`;

const PAUSE_MIN_MS = 50;
const PAUSE_MAX_MS = 5000;
const ATTEMPT_MIN_MS = 1000;
const OVERDUE_MS = 1000;
/** How often an overdue attempt samples its transfer, and asks for a probe. */
const OVERDUE_STEP_MS = 100;
/** The routes that a follower always forwards. */
const LEADER_ROUTES = /^\/api\/v1\/(?:push|jobs\/enqueue|pop\/|ack|transaction)/;
const TIMER_SLACK_MS = 10;
/** Far below the usual limit of 1,024 file descriptors. */
const PERMITS = 128;
const SEARCH_INTERVAL_MS = 5000;
/** A request that is too large stays so, whoever refuses it. These responses need not be JSON. */
const TOO_LARGE = [413, 414, 431];
const HEADERS = {
  // Without it, a proxy may choose any encoding.
  "accept-encoding": "identity",
  "content-type": "application/json",
  "x-queen-consumer": CONSUMER_NAME,
};

/** Lets the sender of a request watch it, and withdraw it. */
export interface Progress {
  /** Asked before each attempt. A request that is no longer wanted fails as unavailable. */
  isWanted(): boolean;
  /** Whether an attempt may have taken effect, including one that is running. */
  isUncertain: boolean;
  /** Of the latest attempt that has failed. */
  failure?: Failure;
  /** Set during an attempt. After a caller's deadline, it starts a probe of the node. */
  probe?: () => void;
}

/** How the latest successful request was sent. Its URL is the first. */
export interface Route {
  urls: string[];
  headers: Record<string, string>;
  tls: TlsOptions | undefined;
}

/** Gives each attempt of a pop its key (rule W24). */
export interface PopKeys {
  next(): string;
  /** The key may have a lease that no response has carried. */
  lost(key: string): void;
}

export interface Call {
  /** Default: POST. */
  method?: string;
  /** From the root of the broker, with the query. */
  path: string;
  body?: string;
  /** In addition to those of every request. */
  headers?: Record<string, string>;
  /** Whether the JSON of a 2xx response is the broker's. After a 204 the argument is `undefined`. */
  accepts(body: unknown): boolean;
  /** A time of `now`. It is read again after each attempt. Default: the client's timeout from now. */
  deadline?: () => number;
  /** Default: `always`. With `unsent`, the call ends at the first attempt that may have taken effect. */
  repeat?: "always" | "unsent" | "never";
  /**
   * Throws `Paused` instead of pausing, so that the caller can repeat the call with others. With `afterError`, that needs
   * an error response: if no node responds, no other call could succeed either. The pause after a 429 is always taken here.
   */
  yields?: Yielding;
  /** For a call that each running job can make: only so many such attempts run at once. */
  needsPermit?: boolean;
  attemptTimeoutMs?: number;
  pauseMaxMs?: number;
  /** The length of a long poll. */
  waitMs?: number;
  popKeys?: PopKeys;
  /** A timeout does not move the client. */
  isAside?: boolean;
  /** Default: lenient. */
  versionCheck?: VersionCheck;
  /** Ends the repetitions, but lets a running attempt finish. Default: `signal`. */
  stop?: AbortSignal;
  /** Aborts a running attempt. */
  signal?: AbortSignal;
  progress?: Progress;
  /** Called just before an attempt is written to its connection. */
  onWrite?: () => void;
  onFailure?: (reason: string) => void;
}

export type Yielding = "afterError" | "always" | undefined;

/** Every URL has failed once for a call that yields. */
export class Paused extends Error {
  constructor(readonly error: UnavailableError) {
    super(error.message);
  }
}

export interface Reply<T> {
  body: T;
  text: string;
  /** When the successful attempt began. */
  sentAt: number;
  /** Whether an earlier attempt may have taken effect too. */
  isRepeated: boolean;
}

interface Endpoint extends Known {
  /** Ends each running attempt. It stays empty in a client with one URL. */
  attempts: Set<() => void>;
  url: string;
  /** Created at the first request, after the application has set up `fetch`. */
  connector?: Connector;
  /** The end of its `Retry-After`. */
  notBefore: number;
  passedCheck: VersionCheck;
}

interface Token {
  /** Counts the calls of the callback. */
  number: number;
  value: Promise<string>;
  /** Set once the value has arrived. */
  headers?: Record<string, string>;
}

interface Success {
  body: unknown;
  text: string;
}

export interface Failure {
  reason: string;
  isUnknown: boolean;
  isFinal?: boolean;
  isTimeout?: boolean;
  /** Whether a probe has ended the attempt. */
  isLeft?: boolean;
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
  readonly #probe: Probe<Endpoint>;
  readonly #permits = new Permits(PERMITS);
  route: Route | undefined;
  /** The highest that a node has shown. */
  clusterVersion = 0;
  #current = 0;
  /** How often a failure has moved the client since its last success. */
  #failures = 0;
  #token: Token | undefined;
  #tokensFetched = 0;
  #searchAt = 0;
  #search: AbortController | undefined;

  constructor(urls: string | readonly string[], settings: Settings) {
    const list = typeof urls === "string" ? urls.split(",").map((url) => url.trim()) : urls;
    if (!list?.length) throw new InvalidError("a client needs at least one URL");
    // Bun has its own undici and node:http, on which a request would be repeated until its deadline.
    if (process.versions.bun && !settings.fetch) throw new InvalidError("Bun is not supported: run this program with Node.js 20 or later");
    this.#endpoints = list.map((url) => ({ url: baseUrl(url), notBefore: 0, passedCheck: VersionCheck.none, attempts: new Set(), contact: new Contact() }));
    this.#probe = new Probe(this.#endpoints, (endpoint) => this.#connector(endpoint), (from, to) => this.#leave(from, to));
    this.settings = settings;
  }

  /** Whether another thread can reach the broker in the same way. */
  get allowsReserve(): boolean {
    return !usesFetch(this.#connector(this.#endpoints[0]!));
  }

  closeConnections(): void {
    this.#search?.abort();
    this.#probe.close();
    for (const { connector } of this.#endpoints) connector?.close();
  }

  async send<T>(call: Call): Promise<Reply<T>> {
    const { stop = call.signal, progress, repeat = "always", pauseMaxMs } = call;
    const end = now() + this.settings.timeoutMs;
    const deadline = call.deadline ?? (() => end);
    let failure: Failure | undefined;
    let mayHaveTakenEffect = false;
    let yields = call.yields === "always";
    let staleTokens = this.#tokensFetched;
    let [failures, pauses, resumeAt] = [0, 0, 0];
    /** Where this call goes alone, for as long as the client stays at `from`. */
    let detour: { from: number; to: number } | undefined;
    for (;;) {
      const current = this.#choose(failure?.status === 429);
      if (detour?.from !== current) detour = undefined;
      const index = detour?.to ?? current;
      const endpoint = this.#endpoints[index]!;
      if (now() < Math.max(resumeAt, endpoint.notBefore) && !stop?.aborted && now() < deadline()) {
        await sleepUntil(Math.min(Math.max(resumeAt, endpoint.notBefore), deadline()), stop);
        continue;
      }
      const permits = call.needsPermit ? this.#permits : undefined;
      const turn = permits?.take();
      if (turn) await turn;
      const sentAt = now();
      const left = deadline() - sentAt;
      const isOver = stop?.aborted || left <= 0 || progress?.isWanted() === false;
      // While the call waited for its permit, the client may have moved, or been asked to pause.
      if (isOver || (turn && (this.#current !== current || sentAt < endpoint.notBefore))) {
        permits?.giveBack();
        if (isOver) break;
        continue;
      }
      const token = this.#currentToken();
      // A node that hangs leaves time for the others.
      const share = Math.max(left / Math.max(this.#endpoints.length - failures, 1), Math.min(left, ATTEMPT_MIN_MS));
      const fullMs = call.attemptTimeoutMs ?? this.settings.attemptTimeoutMs;
      const popKey = call.popKeys?.next();
      const outcome = await this.#attempt(call, endpoint, token, Math.min(fullMs, share), popKey);
      permits?.giveBack();
      if ("body" in outcome) this.#failures = 0;
      if ("body" in outcome) return { body: outcome.body as T, text: outcome.text, sentAt, isRepeated: mayHaveTakenEffect };
      failure = outcome;
      if (popKey && failure.isUnknown && failure.status !== 429) call.popKeys!.lost(popKey);
      mayHaveTakenEffect ||= failure.isUnknown;
      if (progress) Object.assign(progress, { isUncertain: mayHaveTakenEffect, failure });
      if (failure.status === 401) this.#discard(token);
      if (failure.isFinal) {
        if (failure.status === 401 && token && token.number <= staleTokens) continue;
        const details = { code: failure.code, mayHaveTakenEffect };
        throw failure.status ? refusal(failure.status, failure.reason, details) : new InvalidError(failure.reason, details);
      }
      const isWithdrawn = stop?.aborted || progress?.isWanted() === false;
      // The node is at fault for a full timeout, also if the caller has given up meanwhile.
      const movesOn = isWithdrawn ? failure.isTimeout : failure.status !== 429;
      const isCutShort = failure.isTimeout && (share < fullMs || call.isAside);
      if (isCutShort) this.#probe.start(endpoint);
      if (failure.isLeft) detour = undefined;
      else if (isCutShort || (movesOn && index !== current)) detour = { from: current, to: this.#following(index, current) };
      // Concurrent calls that fail at the same URL move on by one URL together.
      else if (movesOn && this.#current === index) this.#moveOn();
      if (isWithdrawn) break;
      // A timer can fire early, and the next node must not be blamed for the rest of a millisecond.
      if (failure.isTimeout && deadline() - now() < TIMER_SLACK_MS) await sleepUntil(deadline());
      call.onFailure?.(failure.reason);
      // A token can expire during an outage.
      staleTokens = this.#tokensFetched;
      if (repeat === "never" || (repeat === "unsent" && mayHaveTakenEffect)) break;
      if (failure.isLeft) continue;
      yields ||= call.yields !== undefined && failure.status !== undefined && failure.status !== 429;
      if (failure.status === 429 || ++failures % this.#endpoints.length === 0) {
        if (yields && failure.status !== 429) throw new Paused(unavailable(failure, mayHaveTakenEffect));
        resumeAt = now() + pauseMs(pauses++, pauseMaxMs);
      }
    }
    throw unavailable(failure ?? progress?.failure, mayHaveTakenEffect);
  }

  /** Keeps the current URL, unless it has asked for a pause and another is free sooner. A 429 is repeated where it came from. */
  #choose(isThrottled: boolean): number {
    const freeAt = (index: number) => Math.max(this.#endpoints[index]!.notBefore, time);
    const [time, first] = [now(), this.#current];
    for (let step = 1; step < this.#endpoints.length && !isThrottled; step++) {
      const index = (first + step) % this.#endpoints.length;
      if (freeAt(index) < freeAt(this.#current) && this.#isEligible(index)) this.#current = index;
    }
    return this.#current;
  }

  /** An avoided node is eligible only after all others have failed (rule R11). */
  #isEligible(index: number): boolean {
    const isUsable = ({ contact }: Endpoint) => !contact.isAvoided;
    return isUsable(this.#endpoints[index]!) || this.#failures >= this.#endpoints.filter(isUsable).length;
  }

  #moveOn(): void {
    this.#failures++;
    do this.#current = (this.#current + 1) % this.#endpoints.length;
    while (!this.#isEligible(this.#current));
  }

  /** The next URL of a detour. It skips avoided nodes, except for the client's current one. */
  #following(index: number, current: number): number {
    const next = (index + 1) % this.#endpoints.length;
    return next !== current && this.#endpoints[next]!.contact.isAvoided ? this.#following(next, current) : next;
  }

  #currentToken(): Token | undefined {
    const callback = this.settings.token;
    if (callback) this.#token ??= { number: ++this.#tokensFetched, value: Promise.resolve().then(callback) };
    return this.#token;
  }

  #discard(token: Token | undefined): void {
    if (this.#token === token) this.#token = undefined;
  }

  #connector(endpoint: Endpoint): Connector {
    return (endpoint.connector ??= connectorFor(endpoint.url, this.settings));
  }

  async #attempt(call: Call, endpoint: Endpoint, token: Token | undefined, timeoutMs: number, popKey?: string): Promise<Success | Failure> {
    const { method = "POST", path, body, progress, signal } = call;
    const mayWrite = () => {
      call.onWrite?.();
      return !progress || (progress.isWanted() && (progress.isUncertain = true));
    };
    const exchange: Exchange = { method, path, headers: token?.headers ?? HEADERS, body, mayWrite, isWritten: false };
    const { versionCheck = VersionCheck.lenient } = call;
    const isUnchecked = endpoint.passedCheck < versionCheck && path !== "/health";
    // The check of the version runs first, within the same timeout.
    let running = exchange;
    const abort = () => running.abort?.(new Error(`no response within ${Math.ceil(timeoutMs)} ms`));
    let isTimeout = false;
    const expire = () => {
      isTimeout = true;
      // After the event loop was blocked, timers run before the responses that have arrived are read.
      setImmediate(abort);
    };
    let isLeft = false;
    const leave = () => {
      isLeft = true;
      running.abort?.(new Error("no response, and another node has taken over"));
    };
    const expiresAt = now() + timeoutMs;
    const watch = (delayMs: number, leftMs: number) => (delayMs < leftMs ? setTimeout(overdue, delayMs) : setTimeout(expire, Math.ceil(leftMs)));
    let transfer: Transfer | undefined;
    const overdue = (): void => {
      if ((transfer ??= new Transfer()).isMoving(running.isWritten ? running.position?.() : undefined)) endpoint.contact.hear();
      this.#probe.start(endpoint);
      timer = watch(OVERDUE_STEP_MS, Math.max(expiresAt - now(), 0));
    };
    const hasOthers = this.#endpoints.length > 1;
    let timer = watch(hasOthers ? OVERDUE_MS + (call.waitMs ?? 0) : Infinity, timeoutMs);
    if (hasOthers) endpoint.attempts.add(leave);
    if (hasOthers && progress) progress.probe = () => this.#probe.start(endpoint);
    signal?.addEventListener("abort", abort);
    try {
      try {
        if (token && !token.headers) exchange.headers = token.headers = await authorized(token, exchange);
      } catch (cause) {
        this.#discard(token);
        return { reason: `the token callback failed: ${describe(cause)}`, isUnknown: false, isTimeout, isLeft, cause };
      }
      const common = exchange.headers;
      if (isUnchecked) {
        running = { method: "GET", path: "/health", headers: common, body: undefined, mayWrite: () => true, isWritten: false };
        const isEnded = () => isTimeout || isLeft || signal?.aborted === true;
        const failure = await this.#checkVersion(call, endpoint, running, isEnded);
        running = exchange;
        if (failure) return failure;
        if (isEnded() || call.stop?.aborted) throw new Error("the attempt ended before its request was sent");
      }
      if (popKey) exchange.headers = { ...common, ...call.headers, "queen-pop-key": popKey };
      else if (call.headers) exchange.headers = { ...common, ...call.headers };
      const response = await this.#connector(endpoint).send(exchange);
      if (hasOthers) endpoint.contact.hear();
      if (response.isForwarded && this.#endpoints.length > 1 && !this.#search && now() >= this.#searchAt) void this.#moveToLeader();
      const outcome = this.#read(call, endpoint, response);
      if ("body" in outcome && hasOthers && LEADER_ROUTES.test(path)) endpoint.hasLed = !response.isForwarded;
      // The node is up, so a /health without a version was not caused by an outage.
      if ("body" in outcome && isUnchecked && endpoint.passedCheck < versionCheck) endpoint.passedCheck = versionCheck;
      if ("body" in outcome) this.#noteRoute(endpoint.url, common);
      return outcome;
    } catch (cause) {
      const code = isObject(cause) && !exchange.isWritten && typeof cause.code === "string" ? cause.code : undefined;
      return { reason: `${endpoint.url}: ${code ?? describe(cause)}`, isUnknown: exchange.isWritten, isTimeout, isLeft, cause };
    } finally {
      exchange.abort = undefined;
      if (progress) progress.probe = undefined;
      if (hasOthers) endpoint.attempts.delete(leave);
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  }

  /** Resolves to `undefined` if the call may be sent. It rejects if the node does not respond. */
  async #checkVersion(call: Call, endpoint: Endpoint, health: Exchange, isEnded: () => boolean): Promise<Failure | undefined> {
    const isStrict = call.versionCheck === VersionCheck.strict;
    let response: HttpResponse;
    try {
      response = await this.#connector(endpoint).send(health);
    } catch (cause) {
      // A proxy can refuse a path by closing the connection.
      if (health.isWritten && !isEnded() && !isStrict) return undefined;
      throw cause;
    }
    if (this.#endpoints.length > 1) endpoint.contact.hear();
    const version = versionOf(endpoint.url, parse(response.text));
    if (version?.refusal) return { reason: version.refusal, isUnknown: false, isFinal: true, code: "cluster_version" };
    if (version) endpoint.passedCheck = VersionCheck.strict;
    this.noteVersion(version?.clusterVersion);
    if (version || !isStrict) return undefined;
    if (response.status === 401) return { ...(this.#read(call, endpoint, response) as Failure), isUnknown: false };
    return { reason: `this call needs the broker's version, but ${endpoint.url}/health (${response.status}) shows none`, isUnknown: false };
  }

  noteVersion(version = 0): void {
    if (version > this.clusterVersion) this.clusterVersion = version;
  }

  #leave(from: Endpoint, to: Endpoint): void {
    if (this.#endpoints[this.#current] === from) this.#current = this.#endpoints.indexOf(to);
    if (this.route) this.#setRoute(this.route.urls[0] === from.url ? to.url : this.route.urls[0]!, this.route.headers);
    for (const leave of from.attempts) leave();
  }

  /** It leaves the URL alone if a failure has changed that meanwhile. */
  async #moveToLeader(): Promise<void> {
    const [first, all] = [this.#current, this.#endpoints];
    const { signal } = (this.#search = new AbortController());
    const read = async (it: Endpoint) => (it !== all[first] && it.contact.isRecentlyLeft ? undefined : this.#probe.read(it, signal));
    const steps = await findLeader([...all.slice(first), ...all.slice(0, first)], read);
    if (steps !== undefined && this.#current === first) this.#current = (first + steps) % all.length;
    [this.#search, this.#searchAt] = [undefined, now() + SEARCH_INTERVAL_MS];
  }

  #noteRoute(first: string, headers: Record<string, string>): void {
    if (this.route?.urls[0] !== first || this.route.headers !== headers) this.#setRoute(first, headers);
  }

  /** The renewal thread tries the URLs in turn, so avoided ones come last. */
  #setRoute(first: string, headers: Record<string, string>): void {
    const ordered = [...this.#endpoints].sort((a, b) => Number(a.contact.isAvoided) - Number(b.contact.isAvoided));
    const others = ordered.map(({ url }) => url).filter((url) => url !== first);
    this.route = { urls: [first, ...others], headers, tls: this.settings.tls };
  }

  #read(call: Call, endpoint: Endpoint, { status, text, warnings, retryAfter }: HttpResponse): Success | Failure {
    const body = status === 204 ? undefined : parse(text);
    warnings?.forEach((warning) => this.settings.warnOnce(warning.trim()));
    if (status >= 200 && status < 300 && (body !== undefined || status === 204) && call.accepts(body)) return { body, text };
    const failure = failureOf(endpoint.url, status, body);
    // One queue can cause this response, so it must not close the URL for the others (rule R14).
    const isOwn = call.yields !== undefined && status === 503 && failure.code === "retry";
    if (!isOwn) endpoint.notBefore = Math.max(endpoint.notBefore, now() + retryAfterMs(retryAfter));
    return failure;
  }

  log(message: string): void {
    this.settings.log(message);
  }
}

/** Classifies a response that is not the expected one. */
export function failureOf(url: string, status: number, body: unknown): Failure {
  if (status < 400 || !isObject(body) || typeof body.error !== "string") {
    if (TOO_LARGE.includes(status)) return { reason: "the request is too large", isUnknown: false, isFinal: true, status };
    return { reason: `${url}: the response with status ${status} is not the broker's`, isUnknown: true, status };
  }
  // The KV, lock and timer routes have the code in `reason` and the message in `detail`.
  const code = [body.code, body.reason].find((field) => typeof field === "string");
  const message = typeof body.detail === "string" ? body.detail : body.error;
  // A push with `results` may have stored the items of other partitions, so it must not be repeated.
  if (isFull(code)) return { reason: message, isUnknown: "results" in body, isFinal: true, status, code };
  const isFinal = status < 500 && status !== 408 && status !== 429;
  const reason = isFinal ? message : `${url}: ${status} ${message}`;
  return { reason, isUnknown: status >= 500 || status === 408 || code === "pop_outcome_unknown", isFinal, status, code };
}

/** The error of a call that has ended without a decision. `failure` is that of its latest attempt. */
export function unavailable(failure: Failure | undefined, mayHaveTakenEffect: boolean): UnavailableError {
  const { reason = mayHaveTakenEffect ? "no response before its deadline" : "it was not sent before its deadline", status, code, cause } = failure ?? {};
  return new UnavailableError(`the request failed: ${reason}`, { status, code, cause, mayHaveTakenEffect });
}

/** The length of a pause, after `count` earlier ones. */
export function pauseMs(count: number, maxMs = PAUSE_MAX_MS): number {
  return Math.min(PAUSE_MIN_MS * 2 ** count, maxMs) * (1 - Math.random() / 2);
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
async function authorized({ value }: Token, exchange: Exchange): Promise<Record<string, string>> {
  const token: unknown = await Promise.race([value, new Promise((_, reject) => (exchange.abort = reject))]);
  if (typeof token === "string" && /^[ -~]+$/.test(token.trim())) return { ...HEADERS, authorization: `Bearer ${token.trim()}` };
  throw new Error("it must return a non-empty string of printable ASCII");
}

function parse(text: string): unknown {
  try {
    return parseExact(text);
  } catch {
    return undefined;
  }
}

/** The header has seconds or a date. */
function retryAfterMs(header: string | undefined): number {
  if (header === undefined) return 0;
  return (/^\d+(\.\d+)?$/.test(header) ? Number(header) * 1000 : Date.parse(header) - Date.now()) || 0;
}

// One HTTP exchange: on undici's connections, on those of `node:http`, or through a `fetch`.

import { getEventListeners } from "node:events";
import http from "node:http";
import https from "node:https";
import type { Socket } from "node:net";
import type { Client, Dispatcher } from "undici";
import { rememberingLookup } from "./lookup.js";
import modules from "./modules.cjs";
import type { Settings } from "./options.js";

const IDLE_MAX = 256;
/** As in undici. */
const IDLE_MS = 4000;
/** Failures of `fetch` that happen before a request is written. */
const NOT_SENT = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];
const HEADER_LENGTHS = ["queen-warning", "retry-after", "queen-forwarded"].map((name) => name.length);

export interface HttpResponse {
  status: number;
  text: string;
  warnings?: string[];
  retryAfter?: string;
  isForwarded?: boolean;
}

export interface Exchange {
  method: string;
  path: string;
  headers: Record<string, string>;
  body: string | undefined;
  /** Called just before the request is written. If it returns false, the exchange fails instead. */
  mayWrite(): boolean;
  /** Set by the connector. */
  isWritten: boolean;
  abort?: (reason: Error) => void;
  /** A number that changes while bytes move in either direction. `fetch` has none. */
  position?: () => number | undefined;
}

/** Talks to one node. */
export interface Connector {
  send(exchange: Exchange): Promise<HttpResponse>;
  close(): void;
}

export function connectorFor(url: string, settings: Settings): Connector {
  if (settings.fetch || (!settings.tls && hasOwnDispatcher())) return new Fetcher(url, settings.fetch ?? ((url, init) => fetch(url, init)));
  const Connection = modules.undiciClient();
  return Connection ? new Connections(url, settings, Connection) : new BuiltIn(url, settings);
}

export function usesFetch(connector: Connector): boolean {
  return connector instanceof Fetcher;
}

/** Whether the application has given the global `fetch` a proxy, a mock or certificates. */
function hasOwnDispatcher(): boolean {
  const globals = globalThis as Record<symbol, (Record<symbol, unknown> & { dispatch: unknown }) | undefined>;
  // From version 8, undici keeps only a wrapper under the first name.
  const dispatcher = globals[Symbol.for("undici.globalDispatcher.2")] ?? globals[Symbol.for("undici.globalDispatcher.1")];
  if (!dispatcher) return false;
  const options = Object.getOwnPropertySymbols(dispatcher).find((symbol) => symbol.description === "options");
  if (!options || dispatcher.constructor.name !== "Agent") return true;
  const isComposed = dispatcher.dispatch !== (Object.getPrototypeOf(dispatcher) as typeof dispatcher).dispatch;
  return isComposed || Boolean((dispatcher[options] as { connect?: unknown }).connect);
}

interface Handle {
  writeQueueSize?: number;
  /** The TCP handle below a TLS one. */
  _parent?: Handle;
}

/**
 * Only a socket's handle shows the progress of one write. Writing in pieces would show it too, but
 * a piece that fails would hide the response to an oversized body (rule R9).
 */
function positionOf(socket: Socket | null | undefined): number | undefined {
  if (!socket) return undefined;
  const handle = (socket as { _handle?: Handle | null })._handle;
  return socket.bytesRead - (handle?.writeQueueSize ?? 0) - (handle?._parent?.writeQueueSize ?? 0);
}

function socketOf(connection: Client): Socket | undefined {
  const key = Object.getOwnPropertySymbols(connection).find((symbol) => symbol.description === "socket");
  return key && (connection as unknown as Record<symbol, Socket | undefined>)[key];
}

function removeListeners(signal: AbortSignal): void {
  for (const listener of getEventListeners(signal, "abort")) signal.removeEventListener("abort", listener as () => void);
}

const withdrawn = () => new Error("the request was withdrawn");

interface Open {
  connection: Client;
  /** Destroying a client does not end a socket that is still connecting. */
  sockets: AbortController;
}

class Connections implements Connector {
  readonly #open: () => Open;
  readonly #prefix: string;
  readonly #idle: Open[] = [];

  constructor(url: string, settings: Settings, Connection: typeof Client) {
    const { origin, pathname } = new URL(url);
    // The transport has the only timer.
    const connect = { ...(settings.tls as object), timeout: 0, lookup: rememberingLookup };
    this.#prefix = pathname === "/" ? "" : pathname;
    this.#open = () => {
      const sockets = new AbortController();
      const connection = new Connection(origin, { connect: { ...connect, signal: sockets.signal }, headersTimeout: 0, bodyTimeout: 0 });
      // A connected socket needs no signal. Node.js would never remove its listener, and each reconnection adds one.
      return { connection: connection.on("connect", () => removeListeners(sockets.signal)), sockets };
    };
  }

  send(exchange: Exchange): Promise<HttpResponse> {
    return new Promise((resolve, reject) => {
      const open = this.#idle.pop() ?? this.#open();
      const { connection, sockets } = open;
      const response: HttpResponse = { status: 0, text: "" };
      const chunks: Buffer[] = [];
      const fail = (exchange.abort = (error: Error) => {
        reject(error);
        if (!connection.destroyed) connection.destroy(error, () => {});
        sockets.abort();
      });
      const { method, path, headers, body } = exchange;
      exchange.position = () => positionOf(socketOf(connection));
      connection.dispatch(
        { method: method as Dispatcher.HttpMethod, path: this.#prefix + path, headers, body, idempotent: false },
        {
          onConnect(abort) {
            exchange.isWritten = exchange.mayWrite();
            if (!exchange.isWritten) abort(withdrawn());
          },
          onHeaders(status, fields) {
            response.status = status;
            readHeaders(response, fields);
            return true;
          },
          onData: (chunk) => chunks.push(chunk) > 0,
          onError: fail,
          onComplete: () => {
            exchange.abort = undefined;
            response.text = (chunks.length === 1 ? chunks[0]! : Buffer.concat(chunks)).toString();
            if (this.#idle.length < IDLE_MAX) this.#idle.push(open);
            else connection.close(() => {});
            resolve(response);
          },
        },
      );
    });
  }

  close(): void {
    for (const { connection } of this.#idle.splice(0)) connection.close(() => {});
  }
}

function readHeaders(response: HttpResponse, fields: Buffer[]): void {
  for (let index = 0; index < fields.length; index += 2) {
    const { length } = fields[index]!;
    if (!HEADER_LENGTHS.includes(length)) continue;
    const [name, value] = [fields[index]!.toString().toLowerCase(), fields[index + 1]!.toString()];
    if (name === "queen-warning") (response.warnings ??= []).push(value);
    else if (name === "retry-after") response.retryAfter = value;
    else if (name === "queen-forwarded") response.isForwarded = true;
  }
}

/** For a bundle in ES module format, which cannot load undici. */
class BuiltIn implements Connector {
  readonly #url: string;
  readonly #module: typeof http | typeof https;
  readonly #agent: http.Agent;

  constructor(url: string, settings: Settings) {
    this.#url = url;
    this.#module = url.startsWith("https:") ? https : http;
    this.#agent = new this.#module.Agent({ ...(settings.tls as object), keepAlive: true, timeout: IDLE_MS, lookup: rememberingLookup });
  }

  send(exchange: Exchange): Promise<HttpResponse> {
    return new Promise((resolve, reject) => {
      const { method, path, headers, body } = exchange;
      const request = this.#module.request(this.#url + path, { method, headers, agent: this.#agent });
      const fail = (exchange.abort = (error: Error) => {
        reject(error);
        request.destroy(error);
      });
      exchange.position = () => positionOf(request.socket);
      const write = () => {
        exchange.isWritten = exchange.mayWrite();
        if (exchange.isWritten) request.end(body);
        else fail(withdrawn());
      };
      request.on("error", fail).on("socket", (socket) => {
        if (request.reusedSocket) write();
        else socket.once(this.#module === https ? "secureConnect" : "connect", write);
      });
      request.on("response", (response) => {
        const chunks: Buffer[] = [];
        response.on("error", fail).on("data", (chunk: Buffer) => chunks.push(chunk));
        response.on("end", () => {
          const [warnings, retryAfter] = [response.headersDistinct["queen-warning"], response.headers["retry-after"]];
          exchange.abort = undefined;
          const isForwarded = "queen-forwarded" in response.headers;
          resolve({ status: response.statusCode!, text: Buffer.concat(chunks).toString(), warnings, retryAfter, isForwarded });
        });
      });
    });
  }

  close(): void {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }
}

class Fetcher implements Connector {
  readonly #url: string;
  readonly #fetch: typeof fetch;

  constructor(url: string, function_: typeof fetch) {
    this.#url = url;
    this.#fetch = function_;
  }

  async send(exchange: Exchange): Promise<HttpResponse> {
    exchange.isWritten = exchange.mayWrite();
    if (!exchange.isWritten) throw withdrawn();
    const controller = new AbortController();
    exchange.abort = (reason) => controller.abort(reason);
    const { method, body } = exchange;
    try {
      const init = { method, headers: { ...exchange.headers }, body, redirect: "manual", signal: controller.signal } as const;
      const response = await this.#fetch.call(undefined, this.#url + exchange.path, init);
      // `fetch` joins repeated headers with commas. A comma inside quotes or parentheses separates nothing.
      const warnings = response.headers.get("queen-warning")?.match(/(?:"(?:\\.|[^"\\])*"|\([^)]*\)|[^,]|,(?! ))+/g) ?? undefined;
      const retryAfter = response.headers.get("retry-after") ?? undefined;
      const isForwarded = response.headers.has("queen-forwarded");
      return { status: response.status, text: await response.text(), warnings, retryAfter, isForwarded };
    } catch (error) {
      const { name, cause } = Object(error) as Error;
      const reason = name === "TypeError" && cause ? cause : error;
      exchange.isWritten = !NOT_SENT.includes(String((Object(reason) as NodeJS.ErrnoException).code));
      throw reason;
    }
  }

  close(): void {}
}

// One HTTP exchange: on undici's connections, or through a `fetch`.

import { lookup, type LookupAddress } from "node:dns";
import type { LookupFunction } from "node:net";
import type { Client, Dispatcher } from "undici";
import modules from "./modules.cjs";
import type { Settings } from "./options.js";

const IDLE_MAX = 256;
/** How long a connection waits for a name that has been resolved before. */
const LOOKUP_WAIT_MS = 50;
/** Failures of `fetch` that happen before a request is written. */
const NOT_SENT = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];

export interface HttpResponse {
  status: number;
  text: string;
  warnings?: string[];
  retryAfter?: string;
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
}

/** Talks to one node. */
export interface Connector {
  send(exchange: Exchange): Promise<HttpResponse>;
  close(): void;
}

export function connectorFor(url: string, settings: Settings): Connector {
  const Connection = settings.fetch || (!settings.tls && hasOwnDispatcher()) ? undefined : modules.undiciClient();
  if (Connection) return new Connections(url, settings, Connection);
  return new Fetcher(url, settings.fetch ?? ((url, init) => fetch(url, init)));
}

export function usesFetch(connector: Connector): boolean {
  return connector instanceof Fetcher;
}

/** Whether the application has given the global `fetch` a proxy, a mock or certificates. */
function hasOwnDispatcher(): boolean {
  const dispatcher = (globalThis as Record<symbol, Record<symbol, unknown> | undefined>)[Symbol.for("undici.globalDispatcher.1")];
  if (!dispatcher) return false;
  const options = Object.getOwnPropertySymbols(dispatcher).find((symbol) => symbol.description === "options");
  return !options || dispatcher.constructor.name !== "Agent" || Boolean((dispatcher[options] as { connect?: unknown }).connect);
}

const withdrawn = () => new Error("the request was withdrawn");

class Connections implements Connector {
  readonly #open: () => Client;
  readonly #prefix: string;
  readonly #idle: Client[] = [];

  constructor(url: string, settings: Settings, Connection: typeof Client) {
    const { origin, pathname } = new URL(url);
    // The transport has the only timer.
    const connect = { ...(settings.tls as object), timeout: 0, lookup: rememberingLookup() };
    this.#prefix = pathname === "/" ? "" : pathname;
    this.#open = () => new Connection(origin, { connect, headersTimeout: 0, bodyTimeout: 0 });
  }

  send(exchange: Exchange): Promise<HttpResponse> {
    return new Promise((resolve, reject) => {
      const connection = this.#idle.pop() ?? this.#open();
      const response: HttpResponse = { status: 0, text: "" };
      const chunks: Buffer[] = [];
      const fail = (exchange.abort = (error: Error) => {
        reject(error);
        if (!connection.destroyed) connection.destroy(error, () => {});
      });
      const { method, path, headers, body } = exchange;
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
            if (this.#idle.length < IDLE_MAX) this.#idle.push(connection);
            else connection.close(() => {});
            resolve(response);
          },
        },
      );
    });
  }

  close(): void {
    for (const connection of this.#idle.splice(0)) connection.close(() => {});
  }
}

function readHeaders(response: HttpResponse, fields: Buffer[]): void {
  for (let index = 0; index < fields.length; index += 2) {
    const { length } = fields[index]!;
    if (length !== "queen-warning".length && length !== "retry-after".length) continue;
    const [name, value] = [fields[index]!.toString().toLowerCase(), fields[index + 1]!.toString()];
    if (name === "queen-warning") (response.warnings ??= []).push(value);
    else if (name === "retry-after") response.retryAfter = value;
  }
}

/** Lookups share libuv's thread pool with the application's file and crypto calls, which can occupy it for long. */
function rememberingLookup(): LookupFunction {
  let known: LookupAddress[] | undefined;
  return (hostname, options, callback) => {
    let isAnswered = false;
    const answer = (error: Error | null) => {
      if (isAnswered) return;
      isAnswered = true;
      clearTimeout(timer);
      if (!known?.[0]) callback(error, []);
      else if (options.all) callback(null, known);
      else callback(null, known[0].address, known[0].family);
    };
    const timer = known && setTimeout(answer, LOOKUP_WAIT_MS, null);
    lookup(hostname, { ...options, all: true }, (error, addresses) => {
      if (!error) known = addresses;
      answer(error);
    });
  };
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
      return { status: response.status, text: await response.text(), warnings, retryAfter };
    } catch (error) {
      const { name, cause } = Object(error) as Error;
      const reason = name === "TypeError" && cause ? cause : error;
      exchange.isWritten = !NOT_SENT.includes(String((Object(reason) as NodeJS.ErrnoException).code));
      throw reason;
    }
  }

  close(): void {}
}

// Renews leases and releases spare ones from another thread while handlers block the event loop. All workers of the process share the thread.

import { MessageChannel, type MessagePort, receiveMessageOnPort, Worker as Thread } from "node:worker_threads";
import { describe } from "./errors.js";
import type { Lease, Renewal } from "./lease.js";
import { type Addresses, knownAddresses } from "./lookup.js";
import { Offers, WATCH_OFFERS } from "./offers.js";
import { now } from "./time.js";
import type { Route, Transport } from "./transport.js";

/** A table has the time of the event loop's last turn, the longest stall that its running jobs allow or 0, and then a lease's ID or a zero byte in each slot. */
const HEADER_BYTES = 16;
const ID_BYTES = 36;

/** Text, because a bundler or a coverage tool would rewrite a function, and would not copy a file. */
const PROGRAM = `
const { workerData: { port, clockOffset } } = require("node:worker_threads");
const now = () => Number(process.hrtime.bigint()) / 1e6 - clockOffset;
const watches = new Map();
${WATCH_OFFERS}
port.on("message", ({ key, table, route, addresses, lengthMs, stallMaxMs, names }) => {
  clearInterval(watches.get(key));
  watches.delete(key);
  if (!table) return;
  const lookup = (name, options, callback) => {
    const known = addresses.get(name);
    if (!known) require("node:dns").lookup(name, options, callback);
    else process.nextTick(callback, null, options.all ? known : known[0].address, known[0].family);
  };
  const post = (index, path) => {
    const url = route.urls[index % route.urls.length];
    const options = { method: "POST", headers: route.headers, lookup, signal: AbortSignal.timeout(Math.ceil(lengthMs / 5)), ...route.tls };
    return require(url.startsWith("https") ? "node:https" : "node:http").request(url + path, options);
  };
  // The worker repeats each release when its event loop turns again, and reports a failure then.
  const release = (path, body, index = 0) => {
    const failed = () => void (index + 1 < route.urls.length && release(path, body, index + 1));
    post(index, path).on("error", failed).on("response", (it) => it.on("error", failed).resume().statusCode >= 500 && failed()).end(JSON.stringify(body));
  };
  if (names) return void watches.set(key, watchOffers(table, names, release));
  const [turn, bytes] = [new Float64Array(table, 0, 2), Buffer.from(table)];
  let [first, renewedAt] = [0, 0];
  const renew = (id, index) => {
    const sentAt = now();
    const failed = () => void (first === index && ([first, renewedAt] = [index + 1, 0]));
    // A second renewal is harmless, so the next node is asked without a probe, and this one goes on.
    const overdue = route.urls.length > 1 ? setTimeout(failed, 1000) : undefined;
    const request = post(index, "/api/v1/lease/" + id + "/extend");
    request.on("error", failed).on("response", (response) => {
      let text = "";
      response.setEncoding("utf8").on("error", failed).on("data", (chunk) => (text += chunk)).on("end", () => {
        if (response.statusCode !== 200) return failed();
        try {
          const { success, cancelled, held } = JSON.parse(text);
          if (success) port.postMessage({ id, sentAt, cancelled, held });
        } catch {
          failed();
        }
      });
    });
    request.on("close", () => clearTimeout(overdue));
    request.end(JSON.stringify({ seconds: lengthMs / 1000 }));
  };
  watches.set(key, setInterval(() => {
    const stall = now() - turn[0];
    if (stall < lengthMs / 8 || stall > (turn[1] || stallMaxMs) || now() - renewedAt < lengthMs / 4) return;
    renewedAt = now();
    for (let at = ${HEADER_BYTES}; at < bytes.length; at += ${ID_BYTES}) {
      if (bytes[at] !== 0) renew(encodeURIComponent(bytes.toString("latin1", at, at + ${ID_BYTES})), first);
    }
  }, lengthMs / 20));
});
`;

/** What the thread reports. */
interface Report extends Renewal {
  id: string;
  sentAt: number;
}

const reserves = new Set<Reserve>();
let shared: { thread: Thread; port: MessagePort } | undefined;
let keys = 0;

function start(log: (message: string) => void): typeof shared {
  const failed = (error: unknown) => log(`leases are not renewed while the event loop is blocked: ${describe(error)}`);
  try {
    const { port1, port2 } = new MessageChannel();
    const workerData = { port: port2, clockOffset: Number(process.hrtime.bigint()) / 1e6 - now() };
    const thread = new Thread(PROGRAM, { eval: true, execArgv: [], env: {}, workerData, transferList: [port2] });
    thread.on("error", failed).unref();
    return { thread, port: port1 };
  } catch (error) {
    return void failed(error);
  }
}

export class Reserve {
  readonly #key = keys++;
  readonly #transport: Transport;
  readonly #limits: { lengthMs: number; stallMaxMs: number };
  readonly #turn: Float64Array;
  readonly #bytes: Buffer;
  readonly #free: number[];
  readonly #slots = new Map<Lease, number>();
  /** How many running jobs allow each length of a stall. */
  readonly #jobs = new Map<number, number>();
  #route: Route | undefined;
  #addresses: Addresses | undefined;

  /** It gives up on an event loop that has been blocked for `stallMaxMs`, unless `countJob` sets another limit. */
  constructor(transport: Transport, leasesMax: number, lengthMs: number, stallMaxMs: number) {
    const table = new SharedArrayBuffer(HEADER_BYTES + leasesMax * ID_BYTES);
    this.#transport = transport;
    this.#limits = { lengthMs, stallMaxMs };
    this.#turn = new Float64Array(table, 0, 2);
    this.#bytes = Buffer.from(table);
    this.#free = Array.from({ length: leasesMax }, (_, index) => HEADER_BYTES + index * ID_BYTES);
    shared ??= start((message) => transport.log(message));
    reserves.add(this);
  }

  /** A table of so many offers, unless the thread could not be started. */
  offers(size: number, queue: string, consumerGroup: string): Offers | undefined {
    const [key, names] = [`${this.#key} offers`, { queue, consumerGroup }];
    const wake = (table: SharedArrayBuffer) => {
      if (this.#route) shared?.port.postMessage({ key, table, names, route: this.#route, addresses: this.#addresses, ...this.#limits });
    };
    return shared && new Offers(size, wake);
  }

  add(lease: Lease): void {
    const at = lease.id.length === ID_BYTES ? this.#free.pop() : undefined;
    if (at === undefined) return;
    this.#slots.set(lease, at);
    this.#bytes.write(lease.id, at, "latin1");
    this.noteTurn();
  }

  remove(lease: Lease): void {
    const at = this.#slots.get(lease);
    if (at === undefined) return;
    this.#slots.delete(lease);
    this.#bytes[at] = 0;
    this.#free.push(at);
  }

  /** Any running job may be the one that blocks, so the longest of their limits applies. */
  countJob(stallMaxMs: number, change: 1 | -1): void {
    const count = (this.#jobs.get(stallMaxMs) ?? 0) + change;
    if (count > 0) this.#jobs.set(stallMaxMs, count);
    else this.#jobs.delete(stallMaxMs);
    this.#turn[1] = Math.max(0, ...this.#jobs.keys());
  }

  /** Tells the thread that the event loop is running, and where to send its requests. */
  noteTurn(): void {
    this.#turn[0] = now();
    const [route, addresses] = [this.#transport.route, knownAddresses()];
    if (!route || (route === this.#route && addresses === this.#addresses)) return;
    [this.#route, this.#addresses] = [route, addresses];
    shared?.port.postMessage({ key: this.#key, table: this.#bytes.buffer, route, addresses, ...this.#limits });
  }

  /** Applies the thread's renewals. */
  collect(): void {
    let renewals: Map<string, Report[]> | undefined;
    for (let next; shared && (next = receiveMessageOnPort(shared.port)); ) {
      const renewal = next.message as Report;
      (renewals ??= new Map()).set(renewal.id, [...(renewals.get(renewal.id) ?? []), renewal]);
    }
    if (!renewals) return;
    for (const reserve of reserves) {
      for (const lease of reserve.#slots.keys()) {
        for (const report of renewals.get(lease.id) ?? []) lease.renewed(report.sentAt, report);
      }
    }
  }

  close(): void {
    reserves.delete(this);
    shared?.port.postMessage({ key: this.#key });
    if (reserves.size > 0) return;
    void shared?.thread.terminate();
    shared = undefined;
  }
}

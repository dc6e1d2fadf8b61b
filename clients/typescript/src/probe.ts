// Decides whether to leave a node at which a request is overdue (rules R10 and R11).

import type { Contact } from "./contact.js";
import type { Connector } from "./http.js";
import { type Status, statusOf } from "./leader.js";
import { now, sharedController } from "./time.js";

const INTERVAL_MS = 1000;
/** How long a probe waits for a leader that has a successor. */
const SUCCESSION_WAIT_MS = 500;
const WRITABLE = ["primary", "promoted"];

/** What a client knows of one node. */
export interface Known {
  /** Its last response to /health. */
  status?: Status;
  /** Whether it served its last push, pop, ack or commit without forwarding it. */
  hasLed?: boolean;
  contact: Contact;
}

/** The responses to one probe so far, as `statusOf` returns them. */
type Readings<Node> = Map<Node, Status | null | undefined>;

export class Probe<Node extends Known> {
  readonly #silent = new Set<Node>();
  #running: AbortController | undefined;
  #nextAt = 0;
  #next: NodeJS.Timeout | undefined;

  constructor(
    readonly nodes: Node[],
    readonly connector: (node: Node) => Connector,
    readonly move: (from: Node, to: Node) => void,
  ) {}

  /** If it is too early for a probe, the next one includes the node. */
  start(node: Node): void {
    if (this.nodes.length === 1) return;
    this.#silent.add(node);
    if (!this.#running && now() >= this.#nextAt) void this.#run();
  }

  close(): void {
    this.#running?.abort();
    clearTimeout(this.#next);
  }

  /** Reads a node's /health, and remembers it. Never rejects. */
  async read(node: Node, signal: AbortSignal): Promise<Status | null | undefined> {
    const status = await statusOf(this.connector(node), signal);
    if (status !== undefined) node.contact.hear();
    node.status = status ?? node.status;
    return status;
  }

  async #run(): Promise<void> {
    const { signal } = (this.#running = sharedController());
    const suspects = new Set(this.nodes.filter((node) => this.#silent.has(node) || node.contact.isInDoubt));
    const began = now();
    this.#nextAt = began + INTERVAL_MS;
    this.#silent.clear();
    clearTimeout(this.#next);
    const readings: Readings<Node> = new Map(this.nodes.map((node) => [node, undefined]));
    const judge = (choose: (node: Node) => Node | undefined) => {
      for (const node of signal.aborted ? [] : suspects) {
        const better = choose(node);
        if (!better) continue;
        suspects.delete(node);
        this.move(node, better);
      }
    };
    // A response that arrived while the event loop was blocked is read first.
    const succession = setTimeout(() => setImmediate(judge, (node) => successor(node, readings)), SUCCESSION_WAIT_MS);
    await Promise.all(this.nodes.map(async (node) => readings.set(node, await this.read(node, signal))));
    clearTimeout(succession);
    this.#running = undefined;
    judge((node) => successor(node, readings) ?? substitute(node, readings, began));
    suspects.clear();
    if (!signal.aborted) this.#continueInDoubt();
  }

  /** The next probe needs no call, because calls may be short and rare. It does not keep the process alive. */
  #continueInDoubt(): void {
    const isInDoubt = () => this.nodes.some((node) => node.contact.isInDoubt);
    if (isInDoubt()) this.#next = setTimeout(() => void (isInDoubt() && this.#run()), Math.max(this.#nextAt - now(), 0)).unref();
  }
}

function leads<Node extends Known>(node: Node, readings: Readings<Node>): boolean {
  return readings.get(node)?.isLeader ?? node.hasLed ?? node.status?.isLeader ?? false;
}

/** The other healthy nodes with the same link role. Leaders come first, by descending term. */
function peers<Node extends Known>(node: Node, readings: Readings<Node>): [Node, Status][] {
  const links = node.status ? [node.status.link] : WRITABLE;
  const all = [...readings].filter((it): it is [Node, Status] => it[0] !== node && it[1]?.isHealthy === true && links.includes(it[1].link));
  return all.sort(([, a], [, b]) => Number(b.isLeader) - Number(a.isLeader) || b.term - a.term);
}

/** If the node was a leader, returns a leader with a higher term. */
function successor<Node extends Known>(node: Node, readings: Readings<Node>): Node | undefined {
  const newer = peers(node, readings).find(([, it]) => it.isLeader && it.term > (node.status?.term ?? 0));
  if (!newer || !leads(node, readings)) return undefined;
  node.contact.endDoubt();
  return newer[0];
}

/** Ends the probe that `began`. If the node has failed it, returns the node to use. */
function substitute<Node extends Known>(node: Node, readings: Readings<Node>, began: number): Node | undefined {
  const own = readings.get(node);
  const isSilent = node.contact.countMiss(began);
  const isUnhealthy = own !== undefined && !own?.isHealthy;
  const hasFailed = leads(node, readings) ? isSilent && node.contact.isUnreachable : isSilent || isUnhealthy;
  if (!hasFailed) return undefined;
  const usable = peers(node, readings).flatMap(([other, status]) => (status.knowsLeader ? [other] : []));
  const best = usable.find((other) => !other.contact.isAvoided) ?? usable[0];
  if (best && isSilent) node.contact.leave();
  return best;
}

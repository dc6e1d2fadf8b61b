// Decides whether to leave a node at which a request is overdue (rule R10).

import type { Connector } from "./http.js";
import { type Status, statusOf } from "./leader.js";
import { now, sharedController } from "./time.js";

const INTERVAL_MS = 1000;
const SILENT_TIMEOUT_MS = 500;
const WRITABLE = ["primary", "promoted"];

/** What a client knows of one node. */
export interface Known {
  /** Its last response to /health. */
  status?: Status;
  /** Whether it served its last push, pop, ack or commit without forwarding it. */
  hasLed?: boolean;
}

export class Probe<Node extends Known> {
  readonly #silent = new Set<Node>();
  #running: AbortController | undefined;
  #nextAt = 0;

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
  }

  /** Reads a node's /health, and remembers it. Never rejects. */
  async read(node: Node, signal: AbortSignal, timeoutMs?: number): Promise<Status | undefined> {
    const status = await statusOf(this.connector(node), signal, timeoutMs);
    node.status = status ?? node.status;
    return status;
  }

  async #run(): Promise<void> {
    const { signal } = (this.#running = sharedController());
    const silent = [...this.#silent];
    this.#nextAt = now() + INTERVAL_MS;
    const statuses = await Promise.all(this.nodes.map((node) => this.read(node, signal, silent.includes(node) ? SILENT_TIMEOUT_MS : undefined)));
    this.#running = undefined;
    for (const node of silent) {
      this.#silent.delete(node);
      const better = successor(node, statuses[this.nodes.indexOf(node)], statuses);
      if (better && !signal.aborted) this.move(node, this.nodes[statuses.indexOf(better)]!);
    }
  }
}

function successor({ status: last, hasLed }: Known, own: Status | undefined, all: (Status | undefined)[]): Status | undefined {
  const links = last ? [last.link] : WRITABLE;
  const others = all.filter((it) => it !== undefined).filter((it) => it !== own && it.isHealthy && links.includes(it.link));
  const [leader] = others.filter((it) => it.isLeader).sort((a, b) => b.term - a.term);
  if (own?.isLeader ?? hasLed ?? last?.isLeader) return leader && leader.term > (last?.term ?? 0) ? leader : undefined;
  return own?.isHealthy ? undefined : (leader ?? others[0]);
}

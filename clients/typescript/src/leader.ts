// Finds the leader among a client's URLs. A follower must forward each request.

import type { Connector, Exchange } from "./http.js";

const TIMEOUT_MS = 1000;

export interface Status {
  isHealthy: boolean;
  isLeader: boolean;
  term: number;
  /** Tells a cluster from its standby. */
  link: string;
}

/** The index of the first other node that leads the cluster of `nodes[0]`. */
export async function findLeader<Node>(nodes: Node[], read: (node: Node) => Promise<Status | undefined>): Promise<number | undefined> {
  const own = await read(nodes[0]!);
  for (let index = 1; own?.isHealthy && index < nodes.length; index++) {
    const status = await read(nodes[index]!);
    if (status?.isHealthy && status.isLeader && status.term === own.term && status.link === own.link) return index;
  }
  return undefined;
}

/** Never rejects. */
export async function statusOf(node: Connector, signal: AbortSignal, timeoutMs = TIMEOUT_MS): Promise<Status | undefined> {
  if (signal.aborted) return undefined;
  const exchange: Exchange = { method: "GET", path: "/health", headers: {}, body: undefined, mayWrite: () => true, isWritten: false };
  const abort = () => exchange.abort?.(new Error("the search for the leader has ended"));
  // A response that arrived while the event loop was blocked is read first.
  const timer = setTimeout(() => setImmediate(abort), timeoutMs);
  signal.addEventListener("abort", abort);
  try {
    const { status, text } = await node.send(exchange);
    const { raft } = JSON.parse(text) as { raft: { role: string; term: number; link?: { role?: string } } };
    return { isHealthy: status === 200, isLeader: raft.role.includes("leader"), term: raft.term, link: raft.link?.role ?? "primary" };
  } catch {
    // Calls report a node that does not serve, if they ever reach it.
    return undefined;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener("abort", abort);
  }
}

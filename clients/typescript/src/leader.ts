// Finds the leader among a client's URLs. A follower must forward each request.

import type { Connector, Exchange, HttpResponse } from "./http.js";

const TIMEOUT_MS = 1000;

export interface Status {
  isHealthy: boolean;
  isLeader: boolean;
  knowsLeader: boolean;
  term: number;
  /** Tells a cluster from its standby. */
  link: string;
}

/** The index of the first other node that leads the cluster of `nodes[0]`. */
export async function findLeader<Node>(nodes: Node[], read: (node: Node) => Promise<Status | null | undefined>): Promise<number | undefined> {
  const own = await read(nodes[0]!);
  for (let index = 1; own?.isHealthy && index < nodes.length; index++) {
    const status = await read(nodes[index]!);
    if (status?.isHealthy && status.isLeader && status.term === own.term && status.link === own.link) return index;
  }
  return undefined;
}

/** Never rejects. The result is `null` for a response that is not the broker's, and `undefined` for none. */
export async function statusOf(node: Connector, signal: AbortSignal): Promise<Status | null | undefined> {
  if (signal.aborted) return undefined;
  const exchange: Exchange = { method: "GET", path: "/health", headers: {}, body: undefined, mayWrite: () => true, isWritten: false };
  const abort = () => exchange.abort?.(new Error("the search for the leader has ended"));
  // A response that arrived while the event loop was blocked is read first.
  const timer = setTimeout(() => setImmediate(abort), TIMEOUT_MS);
  signal.addEventListener("abort", abort);
  try {
    return parse(await node.send(exchange));
  } catch {
    // Calls report a node that does not serve, if they ever reach it.
    return undefined;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener("abort", abort);
  }
}

function parse({ status, text }: HttpResponse): Status | null {
  try {
    const { raft } = JSON.parse(text) as { raft: { role: string; leader?: boolean; term: number; link?: { role?: string } } };
    const link = raft.link?.role ?? "primary";
    return { isHealthy: status === 200, isLeader: raft.role.includes("leader"), knowsLeader: raft.leader !== false, term: raft.term, link };
  } catch {
    return null;
  }
}

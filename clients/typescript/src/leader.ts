// Finds the leader among a client's URLs. A follower must forward each request.

import type { Connector, Exchange } from "./http.js";

const TIMEOUT_MS = 1000;

interface Status {
  isLeader: boolean;
  /** Tells a cluster from its standby. */
  cluster: string;
}

/** The index of the first other node that leads the cluster of `nodes[0]`. It never rejects. */
export async function findLeader(nodes: Connector[], signal: AbortSignal): Promise<number | undefined> {
  const own = await statusOf(nodes[0]!, signal);
  for (let index = 1; own && index < nodes.length; index++) {
    const status = await statusOf(nodes[index]!, signal);
    if (status?.isLeader && status.cluster === own.cluster) return index;
  }
  return undefined;
}

async function statusOf(node: Connector, signal: AbortSignal): Promise<Status | undefined> {
  if (signal.aborted) return undefined;
  const exchange: Exchange = { method: "GET", path: "/health", headers: {}, body: undefined, mayWrite: () => true, isWritten: false };
  const abort = () => exchange.abort?.(new Error("the search for the leader has ended"));
  const timer = setTimeout(abort, TIMEOUT_MS);
  signal.addEventListener("abort", abort);
  try {
    const { status, text } = await node.send(exchange);
    const { raft } = JSON.parse(text) as { raft: { role: string; term: number; link?: { role?: string } } };
    return status === 200 ? { isLeader: raft.role.includes("leader"), cluster: `${raft.term} ${raft.link?.role}` } : undefined;
  } catch {
    // Calls report a node that does not serve, if they ever reach it.
    return undefined;
  } finally {
    clearTimeout(timer);
    signal.removeEventListener("abort", abort);
  }
}

// Refuses the calls that need cluster version 14, on a cluster that has not reached it.

import { InvalidError } from "./errors.js";
import { having, type Transport } from "./transport.js";

const JOBS_VERSION = 14;
/** The clients whose cluster has that version. A cluster's version never falls. */
const passed = new WeakSet<Transport>();

export async function requireJobs(transport: Transport, feature: string): Promise<void> {
  if (passed.has(transport)) return;
  const { body } = await transport.send<{ raft: { clusterVersion?: number } | null }>({ method: "GET", path: "/health", accepts: having("raft"), needsPermit: true });
  if ((body.raft?.clusterVersion ?? 0) < JOBS_VERSION) {
    throw new InvalidError(`${feature} needs cluster version ${JOBS_VERSION}: upgrade every node to 0.8.0 or later`, { code: "cluster_version" });
  }
  passed.add(transport);
}

// Refuses the calls that need cluster version 14, on a cluster that would ignore their fields or lacks their routes.

import { InvalidError, NotFoundError } from "./errors.js";
import { type Call, having, type Transport } from "./transport.js";

const JOBS_VERSION = 14;
/** The clients whose cluster has that version. A cluster's version never falls. */
const passed = new WeakSet<Transport>();

function tooOld(feature: string, cause?: unknown): InvalidError {
  return new InvalidError(`${feature} needs cluster version ${JOBS_VERSION}: upgrade every node to 0.8.0 or later`, { code: "cluster_version", cause });
}

export async function requireJobs(transport: Transport, feature: string): Promise<void> {
  if (passed.has(transport)) return;
  const { body } = await transport.send<{ raft: { clusterVersion?: number } | null }>({ method: "GET", path: "/health", accepts: having("raft") });
  if ((body.raft?.clusterVersion ?? 0) < JOBS_VERSION) throw tooOld(feature);
  passed.add(transport);
}

/** Calls a route that older nodes do not have. */
export async function sendJobsCall<T>(transport: Transport, feature: string, call: Call): Promise<T> {
  const isOld = (error: Error): boolean => error instanceof NotFoundError && error.code !== "job_not_found";
  return (await transport.send<T>(call).catch((error: Error) => Promise.reject(isOld(error) ? tooOld(feature, error) : error))).body;
}

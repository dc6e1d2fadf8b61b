// Refuses the calls that need a version which the cluster has not reached (rule D8).

import { copy, InvalidError, type QueenError } from "./errors.js";
import { type Call, having, type Transport } from "./transport.js";

/** The release that brings each cluster version. */
const RELEASES = { 15: "0.9.0" };

type Limits = Pick<Call, "deadline" | "signal">;
type Health = { raft: { clusterVersion?: number } | null };

/** It is `undefined` if the client knows that the cluster has the version, which never falls. */
export function requireVersion(transport: Transport, version: keyof typeof RELEASES, feature: string, limits?: Limits): Promise<void> | undefined {
  if (transport.clusterVersion >= version) return undefined;
  const check = ({ body }: { body: Health }): void => {
    transport.noteVersion(body.raft?.clusterVersion);
    if (transport.clusterVersion >= version) return;
    throw new InvalidError(`${feature} needs cluster version ${version}: upgrade every node to ${RELEASES[version]} or later`, { code: "cluster_version" });
  };
  // Whatever became of this request, the call itself has not been sent.
  const fail = (error: QueenError): Promise<never> => Promise.reject(copy(error, false));
  return transport.send<Health>({ ...limits, method: "GET", path: "/health", accepts: having("raft"), needsPermit: true }).then(check, fail);
}

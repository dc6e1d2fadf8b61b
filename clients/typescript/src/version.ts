// Refuses a node that is older than 0.9.0, which would ignore some fields (rule R12).

/** The `raft.kinds` of release 0.9.0. */
const KINDS_MIN = 15;

/** What a request needs to know about its node. Each level includes the previous one. */
export const VersionCheck = {
  none: 0,
  /** It passes also if /health shows no version, as behind some proxies. */
  lenient: 1,
  /** For a request with which an old node would do harm. */
  strict: 2,
} as const;
export type VersionCheck = (typeof VersionCheck)[keyof typeof VersionCheck];

/** Judges the JSON of a response to /health. The result is `undefined` if that shows no version. */
export function versionOf(url: string, health: unknown): { refusal: string | undefined; clusterVersion: number } | undefined {
  const { version = "unknown", raft } = Object(health) as { version?: string; raft?: { kinds?: unknown; clusterVersion?: number } | null };
  if (typeof raft?.kinds !== "number") return undefined;
  const refusal = `${url} runs release ${version} (cluster version ${raft.kinds}): upgrade the broker to 0.9.0 or later`;
  return { refusal: raft.kinds < KINDS_MIN ? refusal : undefined, clusterVersion: raft.clusterVersion ?? 0 };
}

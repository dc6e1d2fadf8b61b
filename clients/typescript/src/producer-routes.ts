// The two routes of a producer: one for plain messages, and one for jobs of a kind.

import type { JobItem } from "./enqueue.js";
import { requireVersion } from "./features.js";
import type { Origin } from "./job-handle.js";
import type { MessageItem } from "./outgoing.js";
import type { ItemResult, ProducerRoute } from "./producer.js";
import { isObject } from "./transport.js";
import { VersionCheck } from "./version.js";

export interface Pushed {
  messageId: string;
  transactionId: string;
  /** The position of the message in its partition. */
  offset: number;
  /** Whether the partition already had a message with the caller's `transactionId`. The other fields are that message's. */
  duplicate: boolean;
  /** Always set by `push`. */
  queue?: string;
  partition?: string;
}

/** @internal */
export type PushResult = ItemResult & { message_id: string; offset: number };
/** A delayed job has no offset, and only a schedule has a timer key. @internal */
export type EnqueueResult = ItemResult & { transactionId: string; partition: string; messageId: string; offset?: number; timerKey?: string };

/** @internal */
export const PUSHES: ProducerRoute<MessageItem, PushResult, Pushed> = {
  path: "/api/v1/push",
  list: "items",
  statuses: ["queued", "duplicate", "error"],
  versionCheck: (items) => (items.some((item) => item.hasHeaders) ? VersionCheck.lenient : VersionCheck.none),
  resultsOf: (body) => body,
  partitionOf: (item) => item.partition,
  outcomeOf({ queue, partition, transactionId, hasGeneratedId }, { status, message_id: messageId, offset }) {
    return { messageId, transactionId, offset, duplicate: status === "duplicate" && !hasGeneratedId, queue, partition };
  },
};

/** @internal */
export const ENQUEUES: ProducerRoute<JobItem, EnqueueResult, Origin> = {
  path: "/api/v1/jobs/enqueue",
  list: "jobs",
  statuses: ["stored", "duplicate", "error"],
  checkCluster: (transport, deadline) => requireVersion(transport, 15, "an enqueue", { deadline: () => deadline }),
  // In a cluster that has passed that check, no node is too old.
  versionCheck: () => VersionCheck.none,
  resultsOf: (body) => (isObject(body) ? body.jobs : undefined),
  partitionOf: (_, result) => result.partition,
  outcomeOf({ queue, kind, group }, { status, transactionId: id, partition, messageId, offset, timerKey }) {
    return { queue, kind, group, id, partition, messageId, offset, timerKey, duplicate: status === "duplicate" };
  },
};

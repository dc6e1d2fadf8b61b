// Writes the progress and the checkpoints of a running job, under its lease.

import { randomUUID } from "node:crypto";
import { describe, type QueenError, UnavailableError } from "./errors.js";
import { requireJobs, sendJobsCall } from "./features.js";
import type { Delivery, Message, Steps, Workplace } from "./job.js";
import type { Lane } from "./lease.js";
import { Lock } from "./locks.js";
import { commitAlone, loneCall } from "./transaction.js";
import { type Call, isObject, listOf, type Transport } from "./transport.js";
import { encodeWrites } from "./writes.js";

const PROGRESS_INTERVAL_MS = 1000;

export type JobPlace = { queue: string; partition: string; consumerGroup: string; offset: number };

export function placeOf({ queue, group }: Workplace, { partition, offset }: Message): JobPlace {
  return { queue, partition, consumerGroup: group, offset };
}

export function runningCall(entries: JobPlace[], checkpoints?: true): Call {
  const accepts = (body: unknown): boolean => isObject(body) && listOf(entries.length, "cancelled")(body.entries);
  return { path: "/api/v1/jobs/running", body: JSON.stringify({ entries, checkpoints }), accepts };
}

export function leasedSteps(transport: Transport, lane: Lane, { workplace, message, writes: open }: Delivery): Steps {
  const place = placeOf(workplace, message);
  const field = (name: string, value: string): string => `"job":${JSON.stringify({ ...place, leaseId: lane.lease.id }).slice(0, -1)},"${name}":${value}}`;
  const refuseProgress = (error: unknown): void => transport.settings.warnOnce(`cannot store the progress of a job: ${describe(error)}`);
  let newest: string;
  let writing: Promise<void> | undefined;
  const writeProgress = async (): Promise<void> => {
    for (let written: string | undefined; written !== newest && !open.isClosed; ) {
      try {
        await requireJobs(transport, "progress");
        const value = newest;
        const progress = { isWanted: () => !open.isClosed, isUncertain: false };
        // A rollback means a lost lease or a cancellation, which the worker learns by itself.
        await transport.send({ ...loneCall(`{${field("progress", value)}}`), repeat: "never", progress });
        written = value;
      } catch (error) {
        // `writing` stays set, so that the job makes no further attempt.
        if (!(error instanceof UnavailableError)) return refuseProgress(error);
      }
      await new Promise((resolve) => setTimeout(resolve, PROGRESS_INTERVAL_MS).unref());
    }
    writing = undefined;
  };
  return {
    refuseProgress,
    progress(value) {
      newest = value;
      writing ??= writeProgress();
    },
    async checkpoint(value, writes) {
      await requireJobs(transport, "a checkpoint");
      const fields = `"idempotencyKey":"${randomUUID()}",${field("checkpoint", value)}`;
      const send = (conditions: string[], limit?: number): Promise<unknown> => commitAlone(transport, `{${fields},${encodeWrites(writes, [], conditions)}}`, limit);
      await (writes.guards ? Lock.unchanging(writes.guards, send) : send([])).catch((error: QueenError) => {
        if (error.code === "job_cancelled") lane.withdraw(place.offset);
        if (error.code === "rejected_ack") lane.cancel("its lease has ended");
        throw error;
      });
    },
    lastCheckpoint: async () => (await sendJobsCall<{ entries: [{ checkpoint?: unknown }] }>(transport, "a checkpoint", runningCall([place], true))).entries[0].checkpoint,
  };
}

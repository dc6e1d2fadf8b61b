// Writes the progress and the checkpoints of a running job, under its lease.

import { randomUUID } from "node:crypto";
import type { Commits } from "./commits.js";
import { describe, FullError, type QueenError } from "./errors.js";
import { kindNote } from "./input.js";
import type { Delivery, Message, Steps, Workplace } from "./job.js";
import type { Lane } from "./lease.js";
import { Lock } from "./locks.js";
import type { ProgressWriter } from "./progress.js";
import { commitAlone } from "./transaction.js";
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

export function leasedSteps(transport: Transport, writer: ProgressWriter, commits: Commits, lane: Lane, delivery: Delivery): Steps {
  const { workplace, message, writes: open } = delivery;
  const place = placeOf(workplace, message);
  const field = (name: string, value: string): string => `"job":${JSON.stringify({ ...place, leaseId: lane.lease.id }).slice(0, -1)},"${name}":${value}}`;
  const refuseProgress = (error: unknown): void => {
    // Without the ID, all jobs of a kind share one warning.
    transport.settings.warnOnce(`cannot store the progress of a job${kindNote(message.headers)}: ${describe(error)}`);
  };
  let newest: string;
  let writing: Promise<void> | undefined;
  const writeProgress = async (): Promise<void> => {
    for (let written: string | undefined; written !== newest && !open.isClosed; ) {
      let value: string | undefined;
      const report = { isWanted: () => !open.isClosed, length: () => newest.length, body: () => `{${field("progress", (value = newest))}}` };
      try {
        if (await writer.write(report)) written = value;
      } catch (error) {
        // `writing` stays set, so that the job makes no further attempt.
        return refuseProgress(error);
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
      const fields = `"idempotencyKey":"${randomUUID()}",${field("checkpoint", value)}`;
      const bodyWith = (conditions: string[]): string => `{${fields},${encodeWrites(writes, [], conditions)}}`;
      const send = (conditions: string[], limit?: number): Promise<unknown> => commitAlone(transport, bodyWith(conditions), limit);
      // It names no keys, because the checkpoints of different jobs have no order.
      const share = () => commits.commit([], { body: bodyWith([]), names: [], hasPushes: writes.messages.length > 0 });
      await (writes.guards ? Lock.unchanging(writes.guards, send) : writes.isGuarded ? send([]) : share()).catch((error: QueenError) => {
        if (error.code === "job_cancelled") lane.withdraw(place.offset);
        if (error.code === "rejected_ack") lane.cancel("its lease has ended");
        if (error instanceof FullError) delivery.noRoom = error;
        throw error;
      });
    },
    lastCheckpoint: async () => (await transport.send<{ entries: [{ checkpoint?: unknown }] }>({ ...runningCall([place], true), needsPermit: true })).body.entries[0].checkpoint,
  };
}

// Chooses the handler of a job by its kind, for `client.workerFor`.

import type { Router } from "./consumer.js";
import { InvalidError } from "./errors.js";
import { COMPLETED, type Handler } from "./handler.js";
import { checkHandler } from "./input.js";
import type { KindHandler } from "./kinds.js";
import type { Settings } from "./options.js";
import type { WorkerOptions } from "./worker.js";

const UNKNOWN_KIND_DELAY_MS = 5000;

export interface KindWorkerOptions extends WorkerOptions {
  /** The kinds whose jobs are completed without a handler. */
  skip?: readonly string[];
  /** Takes the jobs that have no header `kind`. The option `resultTtlSeconds` is for these jobs. */
  withoutKind?: Handler;
}

/** The group that the queue's kinds name. @internal */
export function groupOf(queue: string, all: readonly KindHandler[]): string {
  const handlers = all.filter((handler) => handler.queue === queue);
  const lacking = handlers.find(({ group }) => group === undefined);
  if (lacking) throw new InvalidError(`the kind ${JSON.stringify(lacking.kind)} has no group: set group in its definition, or pass a group to workerFor`);
  const groups = [...new Set(handlers.map(({ group }) => group!))];
  if (groups.length === 1) return groups[0]!;
  const names = groups.map((group) => JSON.stringify(group)).join(" and ");
  throw new InvalidError(`the kinds of queue ${JSON.stringify(queue)} name the groups ${names}: use a worker for each that skips the other's kinds, or pass a group`);
}

/** @internal */
export function routerOf(queue: string, all: readonly KindHandler[], options: KindWorkerOptions, settings: Settings): Router & { run: Handler } {
  const { skip = [], withoutKind, resultTtlSeconds, timeLimitMs } = options;
  if (!Array.isArray(skip)) throw new InvalidError("invalid skip: use a list of the names of kinds");
  if (!withoutKind && resultTtlSeconds !== undefined) throw new InvalidError("resultTtlSeconds is only for withoutKind: set it in each definition");
  if (withoutKind !== undefined) checkHandler(withoutKind);
  // The jobs without a kind have the empty name.
  const handlers = new Map<string, KindHandler>(withoutKind && [["", { kind: "", queue, resultTtlSeconds, run: withoutKind }]]);
  for (const handler of all.filter((handler) => handler.queue === queue)) {
    if (handlers.has(handler.kind)) throw new InvalidError(`the kind ${JSON.stringify(handler.kind)} has two handlers: remove one`);
    if (skip.includes(handler.kind)) throw new InvalidError(`the kind ${JSON.stringify(handler.kind)} is skipped: remove that, or its handler`);
    handlers.set(handler.kind, handler);
  }
  return {
    run: (job) => handlers.get(job.headers.kind ?? "")!.run(job),
    resultTtlSeconds: ({ headers }) => handlers.get(headers?.kind ?? "")?.resultTtlSeconds,
    timeLimitMs: ({ headers }) => handlers.get(headers?.kind ?? "")?.timeLimitMs ?? timeLimitMs,
    timeLimitMinMs: Math.min(timeLimitMs ?? Infinity, ...[...handlers.values()].map((handler) => handler.timeLimitMs ?? Infinity)),
    bypass({ headers }) {
      const kind = headers?.kind ?? "";
      if (handlers.has(kind)) return undefined;
      if (skip.includes(kind)) return COMPLETED;
      settings.warnOnce(`the worker of queue ${JSON.stringify(queue)} has no handler for the kind ${JSON.stringify(kind)}, and returns such jobs`);
      return { status: "retry", delayMs: UNKNOWN_KIND_DELAY_MS, unknownKind: kind };
    },
  };
}

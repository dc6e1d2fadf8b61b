// What each kind of job does.

import { DeadLetter, type Job } from "queen-client";
import type { Library } from "./imports.js";
import { type Digest, type Edit, type Export, type Mail, sendDigest, type Webhook } from "./jobs.js";

/** The systems that the service calls. */
export interface Backend extends Library {
  post(webhook: Webhook): Promise<void>;
  /** Resolves to false if the mailbox does not exist. */
  mail(mail: Mail, subject: string): Promise<boolean>;
  index(edit: Edit): Promise<void>;
  writePage(request: Export, page: number, signal: AbortSignal): Promise<void>;
}

export async function send(backend: Backend, mail: Mail, subject: string): Promise<void> {
  if (mail.to.includes(",")) throw new DeadLetter(`invalid address ${mail.to}`);
  if (!(await backend.mail(mail, subject))) throw new DeadLetter("the mailbox does not exist");
}

/** The digest is committed with the report's ack, so a crash neither loses nor repeats it. */
export function report(job: Job<Mail>): void {
  const digest: Digest = { ...job.data, day: job.createdAt.toISOString().slice(0, 10) };
  job.enqueue(sendDigest, digest);
}

export async function exportPages(backend: Backend, job: Job<Export>): Promise<string> {
  for (let page = (await job.lastCheckpoint<number>()) ?? 0; page < job.data.pages; page++) {
    await backend.writePage(job.data, page, job.signal);
    job.progress({ done: page + 1, of: job.data.pages });
    await job.checkpoint(page + 1);
  }
  return `${job.data.id}.csv`;
}

// The calls with kinds of job that must compile, and those that must not. Only `npm run check` reads this file.

import { type CancelCause, type Client, defineJob, type Job, type Schema } from "queen-client";
import { RecordingClient } from "queen-client/testing";

type Mail = { tenant: string; to: string };

const sendMail = defineJob<Mail, number>({ name: "mail.send", queue: "mail", group: "g", key: (mail) => mail.tenant, unique: (mail) => mail.to });
declare const schema: Schema<{ day: string }, { day: Date }>;
const report = defineJob({ name: "report", queue: "reports", schema, id: (payload) => payload.day });

export async function accepted(job: Job): Promise<[number, number, CancelCause | undefined]> {
  const client: Client = new RecordingClient();
  const handle = await client.enqueue(sendMail, { tenant: "acme", to: "ada" }, { delayMs: 5 });
  job.enqueue(report, { day: "2027-01-31" });
  client.workerFor("g", [sendMail.handle(({ data }) => data.to.length), report.handle(({ data }) => data.day.getTime())]);
  client.workerFor([sendMail.handle(() => 1)], { concurrency: 2 });
  await (await client.commit(client.transaction())).jobs[0]?.state();
  return [await handle.result({ timeoutMs: 5 }), await client.job(sendMail, "id").result("g"), job.cancelCause];
}

export async function batches(client: Client, job: Job): Promise<number> {
  const mail = { tenant: "acme", to: "ada" };
  const batch = await client.batch(sendMail, mail, { id: "b" }, (open) => open.enqueue(report, { day: "2027-01-31" }));
  defineJob<{ day: string }>({ name: "n", queue: "reports", onFailure: report });
  // @ts-expect-error The failure kind takes another payload.
  defineJob<Mail>({ name: "n", queue: "reports", onFailure: report });
  // @ts-expect-error There is no such priority.
  defineJob<Mail>({ name: "n", queue: "q", priority: "urgent" });
  // @ts-expect-error The payload is that of another kind.
  await batch.enqueue(report, mail);
  // @ts-expect-error A part cannot be delayed.
  job.addPart(sendMail, mail, { delayMs: 5 });
  // @ts-expect-error The payload is that of another kind.
  await job.openBatch(sendMail, mail, { id: "b" }, (open) => open.enqueue(report, mail));
  return batch.job.result();
}

export async function refused(client: Client, job: Job): Promise<unknown> {
  // @ts-expect-error A field is misspelt.
  await client.enqueue(sendMail, { tenant: "acme", too: "ada" });
  // @ts-expect-error A field is missing.
  await client.enqueue(sendMail, { tenant: "acme" });
  // @ts-expect-error The kind has no such field.
  await client.enqueue(sendMail, { tenant: "acme", to: "ada", cc: "bob" });
  // @ts-expect-error A name is not a definition.
  await client.enqueue("mial", { too: 7 });
  // @ts-expect-error The option is delayMs.
  await client.enqueue(sendMail, { tenant: "acme", to: "ada" }, { delay: 5 });
  // @ts-expect-error A producer gives the schema's input, not its output.
  await client.enqueue(report, { day: new Date() });
  // @ts-expect-error A field has the wrong type.
  job.enqueue(sendMail, { tenant: "acme", to: 7 });
  // @ts-expect-error The payload is that of another kind.
  client.transaction().enqueue(sendMail, { day: "2027-01-31" });
  // @ts-expect-error A field is missing.
  await client.schedule(sendMail, { to: "ada" }, { name: "daily", cron: "0 3 * * *" });
  // @ts-expect-error The handler takes another payload.
  sendMail.handle((other: Job<{ day: string }>) => other.data.day.length);
  // @ts-expect-error The handler returns another result.
  sendMail.handle(() => "sent");
  // @ts-expect-error A function is not paired with a kind.
  client.workerFor("g", [() => 1]);
  // @ts-expect-error A write cannot be withdrawn.
  job.enqueue(sendMail, { tenant: "acme", to: "ada" }, { signal: job.signal });
  // @ts-expect-error A key is a string.
  defineJob<Mail>({ name: "n", queue: "q", key: (mail) => mail.to.length });
  // @ts-expect-error The schema is for another payload.
  defineJob<Mail>({ name: "n", queue: "q", schema });
  // @ts-expect-error The result is a number.
  const text: string = await client.job(sendMail, "id").result("g");
  // @ts-expect-error There is no such cause.
  return job.cancelCause === "timeout" && text;
}

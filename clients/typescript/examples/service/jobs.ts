// The kinds of job of a service with many tenants. Its producers and its workers both import them.

import { defineJob } from "queen-client";

export type Webhook = { tenant: string; endpoint: string; event: number };
export type Mail = { tenant: string; to: string };
export type Digest = Mail & { day: string };
export type Edit = { tenant: string; document: string };
export type Export = { tenant: string; id: string; pages: number };

const group = "workers";

export const sendMail = defineJob<Mail>({ name: "mail.send", queue: "mail", group, key: (mail) => mail.tenant });

/** It shares the queue, and so each tenant's limit, with `sendMail`. Its ID allows one for each day. */
export const sendDigest = defineJob<Digest>({
  name: "mail.digest",
  queue: "mail",
  group,
  key: (digest) => digest.tenant,
  id: (digest) => `${digest.day}:${digest.to}`,
});

/** The events of one endpoint arrive in order. */
export const deliverWebhook = defineJob<Webhook>({
  name: "webhook.deliver",
  queue: "webhooks",
  group,
  key: (webhook) => webhook.tenant,
  partition: (webhook) => webhook.endpoint,
});

export const buildReport = defineJob<Mail>({ name: "report.build", queue: "reports", group, key: (mail) => mail.tenant });

export const indexDocument = defineJob<Edit>({
  name: "document.index",
  queue: "index",
  group,
  key: (edit) => edit.tenant,
  debounce: { name: (edit) => edit.document, delayMs: 1000, maxWaitMs: 10_000 },
});

export const exportData = defineJob<Export, string>({
  name: "data.export",
  queue: "exports",
  group,
  key: (request) => request.tenant,
  id: (request) => request.id,
  resultTtlSeconds: 3600,
});

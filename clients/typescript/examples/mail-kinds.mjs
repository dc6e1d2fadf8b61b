import { defineJob } from "queen-client";

/** @type {import("queen-client").JobDefinition<{ to: string }, string>} */
export const sendMail = defineJob({ name: "mail.send", queue: "mail", group: "senders", resultTtlSeconds: 3600 });

import { Client } from "queen-client";
import { sendMail } from "./mail-kinds.mjs";

const client = Client.fromEnv();
await client.configure("mail", { preset: "jobs", retryLimit: 2, retryDelay: 200, retentionEnabled: true, completedRetentionSeconds: 3600 });

for (const to of ["ada@example.com", "nobody"]) {
  const job = await client.enqueue(sendMail, { to }, { id: `welcome-${to}` });
  console.log(await job.result().catch((error) => `${error.name}: ${error.message}`));
}
await client.close();

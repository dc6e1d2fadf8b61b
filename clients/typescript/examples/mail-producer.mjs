import { Client } from "queen-client";

const client = Client.fromEnv();
await client.configure("mail", {
  preset: "jobs", // No spread job waits behind a slow or failing one.
  retryLimit: 2, retryDelay: 200, retryBackoff: 2, // attempts: 3, with exponential backoff
  retentionEnabled: true, completedRetentionSeconds: 3600, // removeOnComplete: { age: 3600 }
});

for (const to of ["ada@example.com", "nobody"]) {
  const pushed = await client.push("mail", { to }, { spread: true, transactionId: `welcome-${to}`, headers: { name: "welcome" } });
  console.log(await client.result(pushed, "senders").catch((error) => `${error.name}: ${error.message}`));
}

await client.pushLater("mail", { to: "ada@example.com" }, { delayMs: 86_400_000, debounce: "tips-ada", spread: true, headers: { name: "tips" } });
await client.timers.schedule("mail", "digest", { to: "all@example.com" }, { cron: "0 9 * * MON", headers: { name: "digest" } });
await client.close();

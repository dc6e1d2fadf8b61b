// Takes a screenshot for the manual: `node picture.mjs SCENE FILE`. `cargo xtask docs --pictures` runs it.

import { setTimeout as sleep } from "node:timers/promises";

import { open } from "./browser.mjs";
import { ack, api, pop, push } from "./data.mjs";

const LOAD_SECONDS = 280;
const CUSTOMERS = 400;

const scenes = {
  /** A shop under load, with one limited customer and one that is stuck. */
  async overview({ page }) {
    await api("POST", "api/v1/configure", { queue: "orders", options: { retryLimit: 0, onRetriesExhausted: "hold" } });
    await api("PUT", "api/v1/limits/orders", { perKey: { separator: "/" }, keys: { globex: { ratePerSecond: 2 } } });
    const order = (partition) => ({ queue: "orders", partition, payload: {} });
    await push([order("acme"), order("acme")]);
    await ack("billing", (await pop("orders", "billing")).messages[0], "failed", "card declined");
    // As with a real worker, a poll is always open, so the limit alone keeps globex back.
    const drain = async () => {
      for (;;) {
        const found = await api("GET", "api/v1/pop/queue/orders/partition/globex?consumerGroup=billing&wait=true&timeout=1000");
        if (found?.messages.length) await ack("billing", found.messages.at(-1), "completed");
        if (page.isClosed()) return;
      }
    };
    drain().catch((error) => {
      console.error(error);
      process.exitCode = 1;
    });
    for (let second = 0; second < LOAD_SECONDS; second += 1) {
      const tick = sleep(1000);
      const length = Math.round(150 + 50 * Math.sin(second / 6));
      await push(Array.from({ length }, (_, n) => order(n < 10 ? "globex" : `customer-${(second * 131 + n * 7) % CUSTOMERS}`)));
      for (const partitions of [64, 48]) {
        const { messages } = (await pop("orders", "billing", { batch: 200, partitions })) ?? { messages: [] };
        const acknowledgments = messages.map(({ transactionId, partitionId, leaseId }) => ({ transactionId, partitionId, leaseId, status: "completed" }));
        if (messages.length > 0) await api("POST", "api/v1/ack/batch", { consumerGroup: "billing", acknowledgments });
      }
      await tick;
    }
    await page.getByRole("link", { name: /"acme" .* is held/ }).waitFor();
  },

  /** Step 5 of the tutorial. */
  async "stuck-key"({ page }) {
    await page.getByRole("link", { name: /"initech" .* is held/ }).click();
    await page.getByRole("button", { name: "Retry all" }).waitFor();
    await page.getByText("card declined").first().waitFor();
  },
};

const [scene, path] = process.argv.slice(2);
const dash = await open({ viewport: { width: 1280, height: 800 } });
try {
  await scenes[scene](dash);
  await dash.page.screenshot({ path });
} finally {
  await dash.close();
}

import { Client, defineJob } from "queen-client";

/** @type {import("queen-client").JobDefinition<{ customer: string, number: number }>} */
const billOrder = defineJob({ name: "order.bill", queue: "purchases", group: "billing", partition: (order) => order.customer });

const client = Client.fromEnv();
await client.enqueue(billOrder, { customer: "acme", number: 1 }); // Resolves when the job is on disk.

const bill = billOrder.handle(async (job) => { // An exception retries the job.
  console.log(`${job.data.customer}: order ${job.data.number}`);
  worker.stop(); // A service omits this line: serve() stops on SIGTERM.
});
const worker = client.workerFor([bill], { concurrency: 8 });
await worker.serve();
await client.close();

// Starts 100 pushes, and ends without waiting for them.

import { Client } from "queen-client";

const { url, queue, partition, hasMiddleware, exits } = JSON.parse(process.argv[2]);
const client = new Client(url, hasMiddleware ? { middleware: [{ push: (_, next) => next() }] } : {});
for (let n = 0; n < 100; n++) client.push(queue, n, { partition });
if (exits) process.exit(0);

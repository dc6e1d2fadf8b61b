// Helpers for tests that use the library's own connections, other processes or a node of their own.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:net";
import { fileURLToPath } from "node:url";
import { setup, url } from "./support.mjs";

/** Like `setup`, without its `fetch`. */
export function direct(t, options = {}) {
  return setup(t, { fetch: undefined, ...options });
}

/** Runs a worker until its handler has been called `count` times, and returns the jobs. */
export async function work({ client, queue }, count, handler, options) {
  const jobs = [];
  const handle = (job) => {
    if (jobs.push(job) === count) worker.stop();
    return handler?.(job);
  };
  const worker = client.worker(queue, "g", handle, { leaseSeconds: 300, ...options });
  await worker.run();
  return jobs;
}

/** Starts a worker that runs until the end of the test. */
export function background({ client, queue }, handler, options) {
  void client.worker(queue, "g", handler, { leaseSeconds: 300, ...options }).run();
}

/** Pushes the numbers below `count`, each to a partition of its own. */
export function fill({ client, queue }, count) {
  return Promise.all(Array.from({ length: count }, (_, n) => client.push(queue, n, { partition: `p${n}` })));
}

/** Starts a file of `programs`, which receives `input` as JSON. `lines()` is its standard output so far. */
export function start(t, name, input, { env, wrapper = [] } = {}) {
  const file = fileURLToPath(new URL(`programs/${name}.mjs`, import.meta.url));
  const [program, ...args] = [...wrapper, process.execPath, file, JSON.stringify({ url, ...input })];
  const child = spawn(program, args, { env: { ...process.env, ...env } });
  t.after(() => child.kill("SIGKILL"));
  let [stdout, stderr] = ["", ""];
  child.stdout.on("data", (chunk) => (stdout += chunk));
  child.stderr.on("data", (chunk) => (stderr += chunk));
  const lines = () => stdout.split("\n").slice(0, -1);
  const ended = once(child, "close").then(([code, signal]) => ({ code, signal, lines: lines(), stderr }));
  return { child, lines, ended };
}

/** A TCP server on a free loopback port. Returns its URL. */
export async function listen(t, onConnection) {
  const sockets = new Set();
  // A client that gives up resets its connection.
  const server = createServer((socket) => onConnection(socket.on("error", () => socket.destroy())));
  await once(server.on("connection", (socket) => sockets.add(socket)).listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  return `http://127.0.0.1:${server.address().port}`;
}

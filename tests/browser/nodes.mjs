// Nodes that a test starts itself, because it stops or suspends them.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

/** @type {Set<number>} */
const taken = new Set();

/** @returns {Promise<number>} */
export async function freePort() {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  await once(server.close(), "close");
  return taken.has(port) ? freePort() : (taken.add(port), port);
}

/**
 * @param {() => unknown} holds
 * @param {string} what
 */
export async function eventually(holds, what) {
  for (let tries = 0; tries < 1800; tries += 1) {
    if (await holds()) return;
    await new Promise((done) => setTimeout(done, 100));
  }
  throw new Error(`timed out: ${what}`);
}

export class Node {
  /** @type {import("node:child_process").ChildProcess} */
  #process;
  /** @type {Record<string, string>} */
  #settings;
  /**
   * When a single node last began to serve, by its log. A probe can notice that seconds later.
   * @type {number | undefined}
   */
  servingSince;

  /**
   * @param {number} port
   * @param {Record<string, string>} settings
   */
  constructor(port, settings = {}) {
    this.at = `http://127.0.0.1:${port}`;
    this.#settings = {
      PORT: String(port),
      QUEEN_BIND_ADDR: "127.0.0.1",
      QUEEN_RAFT_DIR: mkdtempSync(join(tmpdir(), "queen-dashboard-")),
      QUEEN_RAFT_DISK_HIGH_PCT: "100",
      QUEEN_RAFT_DISK_LOW_PCT: "100",
      ...settings,
    };
  }

  /** @param {Record<string, string>} changes Settings for this start only. */
  async start(changes = {}) {
    this.#process = spawn(process.env.QUEEN_PROGRAM, { env: { ...this.#settings, ...changes }, stdio: ["ignore", "ignore", "pipe"] });
    this.servingSince = undefined;
    createInterface({ input: this.#process.stderr }).on("line", (line) => {
      const [, time] = /^(\S+) .*: serving address=/.exec(line) ?? [];
      if (time !== undefined) this.servingSince = Date.parse(time);
    });
    await eventually(() => fetch(`${this.at}/health`).then(({ ok }) => ok, () => false), "a healthy node");
  }

  /** @param {NodeJS.Signals} signal */
  signal(signal) {
    this.#process.kill(signal);
  }

  /** @param {NodeJS.Signals} signal */
  async stop(signal = "SIGTERM") {
    if (this.#process?.kill(signal)) await once(this.#process, "exit");
  }

  async remove() {
    await this.stop("SIGKILL");
    rmSync(this.#settings.QUEEN_RAFT_DIR, { recursive: true });
  }
}

/**
 * Three members that have not been started.
 * @param {Record<string, string>} settings
 */
export async function members(settings) {
  const ports = await Promise.all([1, 2, 3].map(async (id) => ({ id, raft: await freePort(), http: await freePort() })));
  const peers = ports.map(({ id, raft, http }) => `${id}=127.0.0.1:${raft}/127.0.0.1:${http}`).join(",");
  const common = { QUEEN_RAFT_REPLICATOR: "openraft", QUEEN_RAFT_TOKEN: "one of three", QUEEN_RAFT_PEERS: peers, ...settings };
  return ports.map(({ id, raft, http }) => new Node(http, { ...common, QUEEN_RAFT_NODE_ID: String(id), QUEEN_RAFT_LISTEN: `127.0.0.1:${raft}` }));
}

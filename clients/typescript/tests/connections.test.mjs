// How requests reach a node: failover, TLS, the `fetch` option and the global dispatcher.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pipeline } from "node:stream";
import { after, before, describe, it } from "node:test";
import { pathToFileURL } from "node:url";
import { Client, InvalidError } from "queen-client";
import { startBroker } from "queen-client/testing";
import { direct, fill, listen, start, work } from "./host.mjs";
import { leaseSeconds, limits, OVER_LEASE_MS, payloads, range, until, url } from "./support.mjs";

/** A copy of the package that cannot find undici, like a bundle in ES module format. */
const copy = mkdtempSync(join(tmpdir(), "queen-copy-"));
cpSync(new URL("../dist", import.meta.url), copy, { recursive: true });
writeFileSync(join(copy, "package.json"), '{ "type": "module" }');
const CLIENTS = { undici: Client, "node:http": (await import(pathToFileURL(join(copy, "index.js")).href)).Client };
after(() => rmSync(copy, { recursive: true }));

for (const [name, Client] of Object.entries(CLIENTS)) {
  describe(`connections of ${name}`, limits, () => {
    it("reach the second URL within a deadline of 8 s if the first hangs", async (t) => {
      let received = "";
      const [hanging, queue] = [await listen(t, (socket) => socket.on("data", (chunk) => (received += chunk))), randomUUID()];
      await new Client([hanging, url], { timeoutMs: 8000 }).push(queue, 1);
      assert.match(received, /^POST \/api\/v1\/push /);
      assert.deepEqual(await payloads(queue), [1]);
    });

    for (const scheme of ["http:", "https:"]) {
      it(`leave a frozen node when pushes time out over ${scheme}`, async (t) => {
        const frozen = (await listen(t, () => {})).replace("http:", scheme);
        const client = new Client([frozen, url], { attemptTimeoutMs: 110_000, timeoutMs: 600_000 });
        await until(() => client.push("timing-out", 1, { signal: AbortSignal.timeout(300) }).catch(() => false));
      });
    }

    it("move on after a response that breaks off", async (t) => {
      const broken = await listen(t, (socket) => socket.once("data", () => socket.end("HTTP/1.1 200 OK\r\ncontent-length: 99\r\n\r\n[")));
      assert.equal((await new Client([broken, url]).push(randomUUID(), 1)).offset, 0);
    });

    it("are reused, and closed with the client", async (t) => {
      const sockets = [];
      const answer = (socket) => socket.on("data", () => socket.write('HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n"é"'));
      const client = new Client(await listen(t, (socket) => sockets.push(answer(socket))));
      for (let n = 0; n < 3; n++) assert.equal(await client.request("GET", "/health"), "é");
      assert.equal(sockets.length, 1);
      await client.close();
      await until(() => sockets[0].destroyed);
    });

    it("do not send a push that is cancelled while they connect", async () => {
      const [client, queue, controller] = [new Client(url), randomUUID(), new AbortController()];
      const pushes = Promise.allSettled([client.push(queue, 1, { signal: controller.signal }), client.push(queue, 2)]);
      await null;
      controller.abort();
      assert.equal((await pushes)[0].reason, controller.signal.reason);
      assert.deepEqual(await payloads(queue), [2]);
    });

    it("log each of the broker's warnings", async () => {
      const [logs, body] = [[], { queue: randomUUID(), options: { "one, two": 1, three: 1 } }];
      await new Client(url, { logger: { warn: (line) => logs.push(line) } }).request("POST", "/api/v1/configure", { body });
      assert.equal(logs.length, 2, logs.join("\n"));
    });
  });
}

describe("the library's connections", limits, () => {
  it("go to URLs that are separated by commas", async (t) => {
    const broken = await listen(t, (socket) => socket.destroy());
    assert.equal((await new Client(`${broken}, ${url}`).push(randomUUID(), 1)).offset, 0);
    assert.throws(() => new Client(`${url},`), InvalidError);
  });

  it("keep no pushes that have timed out while they hang", async (t) => {
    const { lines } = await start(t, "timing-out", { url: await listen(t, () => {}) }).ended;
    assert.ok(Number(lines[0]) < 16, `${lines[0]} MiB`);
  });

  it("are replaced by the fetch option", async (t) => {
    const targets = [];
    const forward = (target, init) => (targets.push(target), fetch(target.replace("http://a.invalid", url), init));
    const test = direct(t, { urls: "http://a.invalid", fetch: forward });
    await test.client.push(test.queue, 1);
    assert.equal((await work(test, 1))[0].data, 1);
    assert.deepEqual(targets.map((target) => new URL(target).pathname.replace("/api/v1", "").split("/")[1]), ["push", "health", "pop", "ack"]);
  });

  const through = ["/api/v1/push", "fetch: true"];
  const dispatchers = { default: ["fetch: false"], subclass: through, composed: through, connect: ["fetch: true"] };
  for (const [kind, expected] of Object.entries(dispatchers)) {
    it(`${kind === "default" ? "are kept beside" : "give way to"} the global dispatcher "${kind}"`, async (t) => {
      const { queue } = direct(t);
      const { lines, stderr } = await start(t, "dispatching", { queue, kind }).ended;
      assert.deepEqual([lines, stderr], [expected, ""]);
      assert.deepEqual(await payloads(queue), [kind]);
    });
  }
});

describe("the tls option", limits, () => {
  let directory, broker, tls;

  before(async () => {
    directory = mkdtempSync(join(tmpdir(), "queen-tls-"));
    const create = (name, ...options) => {
      const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", `${name}.key`];
      execFileSync("openssl", ["req", "-x509", ...key, "-subj", `/CN=${name}`, "-out", `${name}.crt`, ...options], { cwd: directory, stdio: "pipe" });
    };
    create("ca");
    create("leaf", "-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1");
    const [ca, cert, key] = ["ca.crt", "leaf.crt", "leaf.key"].map((name) => join(directory, name));
    tls = { ca: readFileSync(ca, "utf8"), cert: readFileSync(cert, "utf8"), key: readFileSync(key, "utf8") };
    broker = await startBroker({ settings: { QUEEN_TLS_CERT_FILE: cert, QUEEN_TLS_KEY_FILE: key, QUEEN_TLS_CLIENT_CA_FILE: ca, QUEEN_MAX_BODY_BYTES: "2000000" } });
  });

  after(async () => {
    await broker?.stop();
    rmSync(directory, { recursive: true });
  });

  it("trusts a private authority and presents a certificate, also while the event loop is blocked", async (t) => {
    const { client, queue } = direct(t, { urls: broker.url, tls: { ...tls, ca: Buffer.from(tls.ca) } });
    await client.push(queue, 0);
    const input = { url: broker.url, tls, queue, jobs: 1, ms: OVER_LEASE_MS, leaseSeconds, blocksLoop: true };
    const { code, lines, stderr } = await start(t, "blocking", input).ended;
    assert.deepEqual([code, lines, stderr], [0, ["0#1"], ""]);
  });

  for (const [name, Client] of Object.entries(CLIENTS)) {
    it(`lets ${name} see that a push is above the limit`, async () => {
      const client = new Client(broker.url, { tls, timeoutMs: 30_000 });
      const queue = randomUUID();
      const [large, ...others] = await Promise.allSettled([24 << 20, 1_500_000, 1].map((size) => client.push(queue, "x".repeat(size))));
      assert.deepEqual([large.reason.name, large.reason.mayHaveTakenEffect], ["InvalidError", false]);
      assert.deepEqual(others.map(({ value }) => value?.offset), [0, 1]);
    });

    it(`keeps the connections of ${name}`, async (t) => {
      let connections = 0;
      const relay = await listen(t, (socket) => {
        connections += 1;
        pipeline(socket, connect(new URL(broker.url).port, "127.0.0.1"), socket, () => {});
      });
      const test = { client: new Client(relay.replace("http:", "https:"), { tls }), queue: randomUUID() };
      await fill(test, 100);
      await work(test, 100, undefined, { concurrency: 16 });
      assert.ok(connections < 16, `${connections} connections`);
    });

    it(`decides whether ${name} trusts the node`, async () => {
      assert.equal((await new Client(broker.url, { tls }).push(randomUUID(), 1)).offset, 0);
      await assert.rejects(new Client(broker.url, { timeoutMs: 1000 }).push("q", 1), { name: "UnavailableError", mayHaveTakenEffect: false });
    });
  }

  it("gets its authority from the environment, with the URLs and the token", async (t) => {
    const jwt = { JWT_ENABLED: "true", JWT_SECRET: randomUUID() };
    const [ca, cert, key] = ["ca.crt", "leaf.crt", "leaf.key"].map((name) => join(directory, name));
    const node = await startBroker({ settings: { ...jwt, QUEEN_TLS_CERT_FILE: cert, QUEEN_TLS_KEY_FILE: key, QUEEN_TLS_CLIENT_CA_FILE: ca } });
    t.after(() => node.stop());
    const create = ["token", "create", "--subject", "app", "--role", "read-write"];
    const token = execFileSync(process.env.QUEEN_BIN ?? "queen", create, { env: { ...jwt, PATH: process.env.PATH }, encoding: "utf8" }).trim();
    const fromEnv = (changes, options) => {
      const saved = process.env;
      process.env = { QUEEN_URL: `"${node.url}, ${node.url}/"\r`, QUEEN_TOKEN: `'${token}'\r`, QUEEN_CA_FILE: `${ca}\r`, ...changes };
      try {
        return Client.fromEnv({ tls: { cert: tls.cert, key: tls.key }, ...options });
      } finally {
        process.env = saved;
      }
    };
    assert.equal((await fromEnv().push("q", 1)).offset, 0);
    await assert.rejects(fromEnv({}, { token: () => "wrong" }).push("q", 1), { status: 401 });
    for (const [name, value] of Object.entries({ QUEEN_URL: "host:1", QUEEN_TOKEN: "a\nb", QUEEN_CA_FILE: key })) {
      assert.throws(() => fromEnv({ [name]: value }), { name: "InvalidError", message: new RegExp(name) });
    }
  });

  it("cannot be combined with fetch", () => assert.throws(() => new Client(url, { tls, fetch }), InvalidError));
});

describe("abort listeners", limits, () => {
  /** The names of the process's warnings during a test. */
  function warningsOf(t) {
    const names = [];
    const note = ({ name }) => names.push(name);
    process.on("warning", note);
    t.after(() => process.off("warning", note));
    return names;
  }

  it("do not pile up while a connection is opened again and again", async (t) => {
    const warnings = warningsOf(t);
    const response = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{}";
    const { client } = direct(t, { urls: await listen(t, (socket) => socket.once("data", () => socket.end(response))) });
    for (let count = 0; count < 30; count++) await client.request("GET", "/api/v1/resources/queues");
    assert.deepEqual(warnings, []);
  });

  it("are shared by the pushes and the locks that have one signal", async (t) => {
    const [warnings, test] = [warningsOf(t), direct(t)];
    await fill(test, 1);
    const many = (call) => Promise.all(range(20).map(call));
    await work(test, 1, async (job) => {
      await many((n) => test.client.push(`${test.queue}-out`, n, { signal: job.signal }));
      await many((n) => test.client.locks.acquire(`${test.queue}-${n}`, { ttlSeconds: 60, job }));
    });
    assert.deepEqual([warnings, test.logs], [[], []]);

    const controller = new AbortController();
    const pushes = range(20).map((n) => test.client.push(test.queue, n, { signal: controller.signal }));
    controller.abort();
    assert.deepEqual(new Set((await Promise.allSettled(pushes)).map(({ status }) => status)), new Set(["rejected"]));
    assert.deepEqual(warnings, []);
  });
});

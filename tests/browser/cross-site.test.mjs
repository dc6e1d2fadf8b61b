// A page of another site cannot pop from a node without authentication that is reached by host name over plain HTTP.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";
import { after, before, test } from "node:test";

import { launch, url } from "./browser.mjs";
import { api, push } from "./data.mjs";

const POLICY = 'referrerpolicy="no-referrer"';

/** Markup that makes a browser request `to`. `policy` is an attribute, or empty. */
const WAYS = {
  img: (to, policy) => `<img ${policy} src="${to}">`,
  script: (to, policy) => `<script ${policy} src="${to}"></script>`,
  stylesheet: (to, policy) => `<link ${policy} rel="stylesheet" href="${to}">`,
  prefetch: (to, policy) => `<link ${policy} rel="prefetch" href="${to}">`,
  iframe: (to, policy) => `<iframe ${policy} src="${to}"></iframe>`,
  video: (to) => `<video src="${to}"></video>`,
  form: (to) => {
    const fields = [...new URL(to).searchParams].map(([name, value]) => `<input name="${name}" value="${value}">`);
    return `<form action="${to}">${fields.join("")}</form><script>document.forms[0].submit()</script>`;
  },
  navigation: (to, policy) => `<a ${policy} href="${to}">a</a><script>document.links[0].click()</script>`,
  fetch: (to) => {
    // A browser drops the headers that a page may not set.
    const headers = {
      accept: "application/json",
      "accept-language": "*",
      authorization: "Bearer a",
      "content-type": "application/json",
      "user-agent": "curl/8",
      "x-queen-forwarded": "1",
    };
    return `<script>fetch("${to}", ${JSON.stringify({ mode: "no-cors", headers })})</script>`;
  },
};

let browser, server, markup, node, site;

/** Serves the foreign page, and passes the node's requests on unchanged, to learn when the node has responded. */
function serve(incoming, response) {
  if (incoming.headers.host.startsWith("foreign.test")) {
    response.writeHead(200, { "content-type": "text/html" }).end(markup);
    return;
  }
  const outgoing = request(url + incoming.url, { method: incoming.method, headers: incoming.headers }, (reply) => {
    reply.pipe(response.writeHead(reply.statusCode, reply.headers));
    server.emit(incoming.url, reply.statusCode);
  });
  incoming.pipe(outgoing);
}

before(async () => {
  server = createServer(serve).listen(0, "127.0.0.1");
  await once(server, "listening");
  [node, site] = ["queen", "foreign"].map((name) => `http://${name}.test:${server.address().port}`);
  browser = await launch(["--no-proxy-server", "--host-resolver-rules=MAP *.test 127.0.0.1, MAP * ~NOTFOUND"]);
});

after(async () => {
  await browser?.close();
  server.close();
});

/** Opens the foreign page, and checks that the message of `path` is still there afterwards. */
async function attempt(path, html) {
  markup = html;
  const page = await browser.newPage();
  const responded = once(server, path, { signal: AbortSignal.timeout(180_000) });
  await page.goto(`${site}/`, { waitUntil: "commit" });
  const [status] = await responded;
  await page.close();
  const left = (await api("GET", path.slice(1)))?.messages.length ?? 0;
  assert.deepEqual({ status, left }, { status: 403, left: 1 });
}

for (const [name, way] of Object.entries(WAYS)) {
  for (const policy of ["", POLICY]) {
    test(`${name} ${policy}`, async () => {
      const queue = `${name}-${policy.length}`;
      await push([{ queue, payload: 1 }]);
      const path = `/api/v1/pop/queue/${queue}?autoAck=true`;
      const head = policy ? '<meta name="referrer" content="no-referrer">' : "";
      await attempt(path, head + way(node + path, policy));
    });
  }
}

test("an ephemeral queue", async () => {
  await api("POST", "api/v1/ephemeral/push", { queue: "e", messages: [{ payload: 1 }] });
  const path = "/api/v1/ephemeral/pop?queue=e&autoAck=true";
  await attempt(path, WAYS.img(node + path, POLICY));
});

test("a page of the node's own origin can push and pop", async () => {
  const page = await browser.newPage();
  await page.goto(`${node}/`);
  const statuses = await page.evaluate(async () => {
    const { call } = await import("/assets/api.js");
    await call("POST", "api/v1/push", { body: { items: [{ queue: "own", payload: 1 }] } });
    const popped = await fetch("/api/v1/pop/queue/own", { headers: { "content-type": "application/json" } });
    return [popped.status, (await popped.json()).messages.length];
  });
  assert.deepEqual(statuses, [200, 1]);
});

// Sets the global dispatcher of `fetch`, and pushes. Prints whether the push went through `fetch`.

import { Client } from "queen-client";

const { url, queue, kind } = JSON.parse(process.argv[2]);
const client = new Client(url);
const original = fetch;
let usesFetch = false;
globalThis.fetch = (...args) => ((usesFetch = true), original(...args));

await (await original(`${url}/health`)).text();
if (kind !== "default") {
  // As `setGlobalDispatcher` does, in the version of undici that this Node.js has.
  const name = [2, 1].map((version) => Symbol.for(`undici.globalDispatcher.${version}`)).find((name) => name in globalThis);
  const Agent = globalThis[name].constructor;
  class Logging extends Agent {
    dispatch(options, handler) {
      console.log(options.path);
      return super.dispatch(options, handler);
    }
  }
  const logging = (dispatch) => (options, handler) => (console.log(options.path), dispatch(options, handler));
  const kinds = { subclass: new Logging(), composed: new Agent().compose(logging), connect: new Agent({ connect: { timeout: 60_000 } }) };
  globalThis[name] = kinds[kind];
}
await client.push(queue, kind);
console.log(`fetch: ${usesFetch}`);

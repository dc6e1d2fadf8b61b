// Merged increments have the sum that the broker would calculate.

import assert from "node:assert/strict";
import { describe, it } from "node:test";
import { limits, setup } from "./support.mjs";

describe("merged increments", limits, () => {
  for (const deltas of [[0.1, 0.2], [0.1, 0.2, -0.3, 1], [1e-7, 2e-7], [-0.1, -0.2, 100]]) {
    it(`add up ${deltas} like single ones`, async (t) => {
      const { client, queue } = setup(t);
      const [writes, options] = [client.transaction(), { ttlSeconds: 60 }];
      for (const delta of deltas) {
        await client.kv.incr("test", `${queue}-single`, delta, options);
        writes.incr("test", queue, delta, options);
      }
      await client.commit(writes);
      assert.equal((await client.kv.get("test", queue)).value, (await client.kv.get("test", `${queue}-single`)).value);
    });
  }
});

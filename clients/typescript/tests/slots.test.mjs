// The rules for spare leases that depend on time.

import assert from "node:assert/strict";
import { performance } from "node:perf_hooks";
import { it } from "node:test";
import { Slots } from "../dist/slots.js";

it("releases a redelivered job without a slot, and takes no spares for a second", (t) => {
  let time = 0;
  t.mock.method(performance, "now", () => time);
  const released = [];
  const slots = new Slots(1, { start: assert.fail, release: (lanes) => released.push(...lanes) });
  slots.allowSpares(true);
  const isKept = (deliveryAttempt) => {
    const lane = { messages: [{ deliveryAttempt, partitionId: "1" }], lease: { id: "l" } };
    slots.add(lane, false);
    slots.added();
    return !released.includes(lane);
  };
  assert.deepEqual([isKept(1), isKept(1), isKept(2)], [true, true, false]);
  time = 999;
  assert.equal(isKept(1), false);
  time = 1000;
  assert.equal(isKept(1), true);
});

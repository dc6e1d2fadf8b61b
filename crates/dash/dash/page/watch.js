// Asking again while somebody looks.

import { Failure } from "./api.js";

/** Between an answer and the next question, at least. */
const EVERY_MS = 5000;
/** What takes long is asked less often: the node works on it a tenth of the time at most, but for what nobody waits longer for. */
const REST = 10;
const EVERY_MS_MAX = 30_000;

/**
 * Calls `load(signal)` now and then until `signal` is aborted, and `show({ data, failure })` after each: `data` is the last that
 * came. Answers a function that asks at once, for whoever has just changed something.
 */
export function watch(signal, load, show) {
  let round = 0;
  let timer = 0;
  let data;
  let due = 0;

  async function look() {
    clearTimeout(timer);
    const own = ++round;
    const began = performance.now();
    let failure;
    try {
      const found = await load(signal);
      if (own !== round || signal.aborted) return;
      data = found;
    } catch (error) {
      if (own !== round || signal.aborted) return;
      if (!(error instanceof Failure)) throw error;
      failure = error;
    }
    const ended = performance.now();
    // Who waited for a leader in vain has cost the node nothing.
    const rest = failure ? 0 : Math.min((ended - began) * REST, EVERY_MS_MAX);
    due = ended + Math.max(EVERY_MS, rest);
    timer = setTimeout(next, due - ended);
    show({ data, failure });
  }

  function next() {
    if (!document.hidden) look();
  }

  const seen = () => !document.hidden && due > 0 && performance.now() >= due && look();
  document.addEventListener("visibilitychange", seen, { signal });
  signal.addEventListener("abort", () => clearTimeout(timer), { once: true });
  look();
  return look;
}

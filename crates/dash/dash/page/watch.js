// The loader of all pages. It refreshes data, reports a response that is late, and knows the age
// of the data that it could not refresh.

import { Failure } from "./api.js";

/** The shortest time between a response and the next request. */
const EVERY_MS = 5000;
/** A load that takes longer is reported as a failure. Its response is still used if it arrives. */
const LATE_MS = 8000;
/** A slow load is repeated less often, so that the node spends a tenth of its time on it. */
const REST = 10;
const EVERY_MS_MAX = 30_000;

/**
 * @typedef {object} Loader
 * @property {() => void} restart
 * @property {number} [loadedAt] The time of its last data.
 * @property {boolean} isOld Whether that data should have been replaced by now.
 * @property {Failure} [failure]
 */

/** @type {Set<Loader>} */
const loaders = new Set();
const ages = new EventTarget();
const announce = () => ages.dispatchEvent(new Event("change"));

/** Loads everything on the page again, without waiting for requests that are under way. */
export const refreshAll = () => [...loaders].forEach((loader) => loader.restart());

/**
 * The time of the oldest data that could not be refreshed, and whether the token is the cause.
 * @returns {{ loadedAt: number, isTokenRefused: boolean } | undefined}
 */
export function oldData() {
  const old = [...loaders].filter(({ isOld, loadedAt }) => isOld && loadedAt !== undefined);
  if (old.length === 0) return undefined;
  return {
    loadedAt: Math.min(...old.map(({ loadedAt }) => loadedAt)),
    isTokenRefused: old.some(({ failure }) => failure?.status === 401),
  };
}

/** Calls `changed` whenever `oldData()` may have changed. */
export const followAge = (changed) => ages.addEventListener("change", changed);

/**
 * Calls `load(signal)` repeatedly until `signal` is aborted, and `show({ data, failure })` after
 * each call. `data` is the last that was loaded. Returns a function that loads at once.
 * With `isProbe`, a slow load is repeated as often as a fast one.
 */
export function watch(signal, load, show, { isProbe = false } = {}) {
  let round = 0;
  let timer = 0;
  let data;
  let due = 0;
  let lastDuration = 0;
  /** @type {Loader} */
  const loader = {
    isOld: false,
    restart() {
      lastDuration = 0;
      look();
    },
  };

  function report(failure) {
    loader.failure = failure;
    // "Not found" is current news, and pages show it in place of the data.
    loader.isOld = Boolean(failure) && failure.status !== 404;
    if (!failure) loader.loadedAt = Date.now();
    announce();
    show({ data, failure });
  }

  async function look() {
    if (signal.aborted) return;
    clearTimeout(timer);
    due = Infinity;
    timer = setTimeout(() => report(new Failure(0, "The node has not responded yet.")), LATE_MS);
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
    const duration = failure || isProbe ? 0 : ended - began;
    // A single slow response is an outage rather than an expensive request.
    const rest = Math.min(Math.min(duration, lastDuration) * REST, EVERY_MS_MAX);
    lastDuration = duration;
    due = ended + Math.max(EVERY_MS, rest);
    clearTimeout(timer);
    timer = setTimeout(() => document.hidden || look(), due - ended);
    report(failure);
  }

  function resume() {
    const overdue = performance.now() - due;
    if (document.hidden || overdue < 0) return;
    loader.isOld ||= overdue > LATE_MS;
    announce();
    look();
  }

  function end() {
    clearTimeout(timer);
    loaders.delete(loader);
    announce();
  }

  if (!signal.aborted) loaders.add(loader);
  document.addEventListener("visibilitychange", resume, { signal });
  signal.addEventListener("abort", end, { once: true });
  look();
  return look;
}

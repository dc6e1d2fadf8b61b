// The monotonic clock, and waits that a signal can end.

import { setMaxListeners } from "node:events";
import { setImmediate } from "node:timers";

/** The longest delay that `setTimeout` accepts. */
export const TIMER_MAX_MS = 2 ** 31 - 1;

/** How long handlers may keep the event loop from its next turn before the next one waits. */
const TURN_MAX_MS = 20;

let turnBeganAt: number | undefined;
const endTurn = () => (turnBeganAt = undefined);

/** Called before each handler. */
export function isTurnOverdue(time: number): boolean {
  if (turnBeganAt === undefined) setImmediate(endTurn);
  return time - (turnBeganAt ??= time) > TURN_MAX_MS;
}

export function now(): number {
  return performance.now();
}

/** Its signal takes any number of listeners without a warning. */
export function sharedController(): AbortController {
  const controller = new AbortController();
  setMaxListeners(0, controller.signal);
  return controller;
}

const callbacksOf = new WeakMap<AbortSignal, Set<() => void>>();

/**
 * Calls `callback` when the signal is aborted, and returns a function that prevents that. All callbacks
 * share one listener, because Node.js warns if a signal of the application gets more than ten.
 */
export function onAbort(signal: AbortSignal, callback: () => void): () => void {
  let callbacks = callbacksOf.get(signal);
  if (!callbacks) callbacksOf.set(signal, (callbacks = new Set()));
  if (callbacks.add(callback).size === 1) signal.addEventListener("abort", runCallbacks);
  return () => {
    if (callbacks.delete(callback) && callbacks.size === 0) signal.removeEventListener("abort", runCallbacks);
  };
}

function runCallbacks(this: AbortSignal): void {
  callbacksOf.get(this)?.forEach((callback) => callback());
}

/** Resolves at the given time of `now`, or as soon as the signal is aborted. */
export async function sleepUntil(time: number, signal?: AbortSignal): Promise<void> {
  // A timer can fire a fraction of a millisecond early.
  while (now() < time && !signal?.aborted) {
    let timer: NodeJS.Timeout | undefined;
    const delay = Math.min(Math.ceil(time - now()), TIMER_MAX_MS);
    await untilAborted(new Promise((resolve) => (timer = setTimeout(resolve, delay))), signal);
    clearTimeout(timer);
  }
}

/** Settles as the promise does, or with `undefined` as soon as the signal is aborted. */
function untilAborted<T>(promise: Promise<T>, signal?: AbortSignal): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const abort = () => resolve(undefined);
    if (signal?.aborted) abort();
    signal?.addEventListener("abort", abort);
    promise.finally(() => signal?.removeEventListener("abort", abort)).then(resolve, reject);
  });
}

/** Returns a function that runs `work` once the current synchronous code has finished, however often it is called until then. */
export function coalesced(work: () => void): () => void {
  let isScheduled = false;
  return () => {
    if (isScheduled) return;
    isScheduled = true;
    queueMicrotask(() => {
      isScheduled = false;
      work();
    });
  };
}

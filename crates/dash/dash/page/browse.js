// Lists that are loaded one page of rows at a time, and their filters.

import { Failure, get, query } from "./api.js";
import { h } from "./dom.js";
import { local } from "./format.js";
import { button, part, to } from "./parts.js";
import { watch } from "./watch.js";

/** How far back to look. */
const SINCES = [
  ["3600", "Last hour"],
  ["86400", "Last 24 hours"],
  ["604800", "Last 7 days"],
  ["", "All time"],
];

/** Whether a time range is given by its start, as in a shared address, and not in seconds. */
const isStart = (range) => /^\d{4}-/.test(range) && !Number.isNaN(Date.parse(range));

/** The choices of a time range, including that of a shared address. */
export const ranges = (given = "") => (isStart(given) ? [[given, `Since ${local(given, { seconds: true })}`], ...SINCES] : SINCES);

/** The start of a time range; the beginning of all times for none. */
export function since(range) {
  if (isStart(range)) return new Date(range).toISOString();
  return new Date(range ? Date.now() - Number(range) * 1000 : 0).toISOString();
}

/** Puts the filters of a page into its address, so that it can be shared or reloaded. */
export function share(page, names, filters) {
  const used = names.slice(0, names.findLastIndex(Boolean) + 1);
  history.replaceState(null, "", to(page, ...used) + query(filters));
}

/** Names of queues for a field that completes them; a field without them is as good. */
export async function queueNames(signal, fill) {
  try {
    const { queues } = await get("api/v1/resources/queues?stats=lanes", { signal });
    fill(queues.map((queue) => queue.name));
  } catch (failure) {
    if (!(failure instanceof Failure) && !signal.aborted) throw failure;
  }
}

/** Whether the token can list a queue with this name. */
export async function isKnownQueue(name) {
  try {
    const { queues } = await get("api/v1/resources/queues?stats=lanes");
    return queues.some((queue) => queue.name === name);
  } catch (failure) {
    if (failure.status === 403) return false;
    throw failure;
  }
}

/** A typed queue name without its outer spaces, unless an existing queue has them. */
export async function typedQueue(name) {
  if (name === name.trim() || (await isKnownQueue(name))) return name;
  if (name.trim() === "") throw new Failure(0, "Enter a queue name.");
  return name.trim();
}

/**
 * Pages of rows, of which the visible one is refreshed. `load(place, signal)` returns `{ rows, next }`, where `next` is the
 * place of the following page, if there is one. `draw(rows, answer)` shows them.
 * `again` starts at the first page, `look` reloads the visible one, and `stop` ends the refresh until the next `again`.
 */
export function pages(life, load, draw) {
  const list = h("div", { "aria-busy": "false" });
  const places = [undefined];
  let next;
  let visit;
  let reload;
  const newer = button("Previous", () => {
    if (places.length > 1) places.pop();
    turn();
  });
  const older = button("Next", () => {
    // A second click before the page has loaded would add the same place twice.
    if (places.at(-1) !== next) places.push(next);
    turn();
  });
  newer.hidden = true;
  older.hidden = true;
  const steps = h("div", { class: "steps" }, newer, older);
  const element = h("div", null, list, steps);

  function loaded(state) {
    next = state.data?.next;
    part(list, state, (answer) => draw(answer.rows, answer));
    list.setAttribute("aria-busy", "false");
    newer.hidden = places.length < 2;
    older.hidden = next === undefined;
  }

  /** Each page has its own loader, so that a failure never shows the rows of another page or filter. */
  function turn() {
    stop();
    visit = new AbortController();
    const place = places.at(-1);
    list.setAttribute("aria-busy", "true");
    reload = watch(AbortSignal.any([life, visit.signal]), (signal) => load(place, signal), loaded);
  }

  function stop() {
    visit?.abort();
    list.setAttribute("aria-busy", "false");
  }

  function again() {
    places.length = 1;
    turn();
  }

  return { element, again, stop, look: () => (reload ? reload() : turn()) };
}

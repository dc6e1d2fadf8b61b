// Looking through what does not change under one's eyes: a page of rows is asked for, not watched.

import { Failure, get, query } from "./api.js";
import { h, show } from "./dom.js";
import { button, missing, to } from "./parts.js";

/** How far back to look. */
export const SINCES = [
  ["3600", "Last hour"],
  ["86400", "Last 24 hours"],
  ["604800", "Last 7 days"],
  ["", "All time"],
];

/** The time that many seconds ago; the beginning of all times for none. */
export const since = (seconds) => new Date(seconds ? Date.now() - Number(seconds) * 1000 : 0).toISOString();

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

/**
 * Pages of rows. `load(place)` answers `{ rows, next, more }`, where `next` is the place of the page behind it, if there is one;
 * `draw(rows, answer)` shows them. Answers the element, and a function that begins anew.
 */
export function pages(life, load, draw) {
  const list = h("div", { "aria-busy": "false" });
  const places = [undefined];
  let round = 0;
  let next;
  const newer = button("Previous", () => {
    places.pop();
    look();
  });
  const older = button("Next", () => {
    places.push(next);
    look();
  });
  newer.hidden = true;
  older.hidden = true;
  const steps = h("div", { class: "steps" }, newer, older);
  const element = h("div", null, list, steps);

  async function look() {
    const own = ++round;
    list.setAttribute("aria-busy", "true");
    try {
      const answer = await load(places.at(-1), life);
      if (own !== round || life.aborted) return;
      next = answer.next;
      show(list, draw(answer.rows, answer));
    } catch (failure) {
      if (own !== round || life.aborted) return;
      if (!(failure instanceof Failure)) throw failure;
      next = undefined;
      show(list, missing(failure));
    }
    list.setAttribute("aria-busy", "false");
    newer.hidden = places.length < 2;
    older.hidden = next === undefined;
  }

  const again = () => {
    places.length = 1;
    return look();
  };
  return { element, again, look };
}

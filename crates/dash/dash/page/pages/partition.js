// One partition: why each group is not moving in it, and what can be done about that.

import { pauses } from "../control.js";
import { h } from "../dom.js";
import { keyLink } from "../key.js";
import { lagging } from "../lag.js";
import { head, link, to } from "../parts.js";

/** @param {string[]} names */
export const title = ([queue, partition]) => `${queue} / ${partition}`;

/**
 * @param {HTMLElement} root
 * @param {string[]} names
 * @param {AbortSignal} life
 */
export function open(root, [queue, partition], life) {
  const refresh = () => {
    lag.look();
    paused.look();
  };
  const lag = lagging(life, { queue, partition });
  const paused = pauses(life, { queue, partition }, refresh);
  const letters = `${to("dead-letters", queue)}?${new URLSearchParams({ partition })}`;
  const links = h(
    "span",
    null,
    ["Partition of ", link(queue, "queues", queue), " · "],
    [keyLink("View customer key", queue, partition), " · "],
    [link("Browse messages", "messages", queue, partition), " · "],
    h("a", { href: letters }, "Browse dead letters"),
  );
  root.append(head(partition, links, paused.control), paused.element, lag.element);
}

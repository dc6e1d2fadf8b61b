// The link between a standby cluster and its source: a notice on every page, and a section of the system page.

import { get } from "./api.js";
import { h, show } from "./dom.js";
import { UNKNOWN, count, span } from "./format.js";
import { badge, facts, link, section, table } from "./parts.js";
import { when } from "./time.js";
import { watch } from "./watch.js";

/**
 * @typedef {object} Follower
 * @property {string} state
 * @property {string | null} source
 * @property {number} lagEntries
 * @property {number} lagMs
 * @property {number | null} lastAnswerMs
 * @property {string | null} error
 * @property {{ index: number, equal: boolean } | null} digest
 * @property {number} [missingEntries]
 *
 * @typedef {{ name: string, behindEntries: number, idleMs: number, missingEntries?: number }} Reader
 *
 * @typedef {object} Link The response of `system/link`, or one of its Raft groups.
 * @property {string} role
 * @property {{ cause: string, uncopiedEntries?: number }} [fenced]
 * @property {string} [otherCluster]
 * @property {number} [group]
 * @property {Link[]} [groups]
 * @property {string} [name]
 * @property {number} [sinceUs]
 * @property {number} [promotedAtUs]
 * @property {{ index: number }} [position]
 * @property {Follower} [follower]
 * @property {Reader[]} [readers]
 * @property {boolean} [holding]
 */

/** @type {Record<string, [string, string]>} */
const ROLES = {
  standby: ["Standby cluster", "It copies its source and rejects writes."],
  demoted: ["Demoted cluster", "It rejects writes, and follows its standby once that is promoted."],
  fenced: ["Fenced cluster", "Another cluster has taken its place. It rejects writes."],
  promoted: ["Promoted cluster", "It accepts writes."],
  mixed: ["Mixed roles", "The Raft groups of this cluster have different roles."],
};

/** @type {Record<string, string>} */
const STATES = { following: "good", waiting: "fair", halted: "bad" };

/** @type {(status: Link) => Link[]} */
const groupsOf = (status) => status.groups ?? [status];

/** @type {(missing: number) => string} */
const breakage = (missing) => (missing ? `${count(missing)} entries that it needs are purged` : "it has another history");

/**
 * The problems of a link that need an operator now.
 * @param {Link} status
 */
function alarms({ fenced, otherCluster, follower, readers = [] }) {
  const found = [];
  if (fenced) {
    const cause = fenced.cause === "operator" ? "An operator fenced it." : "The other cluster was promoted.";
    const lost = fenced.uncopiedEntries === undefined ? "" : ` It lacks the last ${count(fenced.uncopiedEntries)} entries of this one.`;
    found.push({ text: "This cluster is fenced", about: `${cause}${lost} Seed this cluster again, or unfence it.` });
  }
  if (otherCluster === "writable")
    found.push({ text: "Both clusters accept writes", about: "Stop or fence one of them." });
  if (otherCluster === "fenced")
    found.push({ text: "The other cluster is fenced", about: "Seed it again to make it a standby." });
  if (follower?.missingEntries)
    found.push({ text: "The link to the source is broken", about: `Seed this standby again: ${breakage(follower.missingEntries)}.` });
  for (const { name, missingEntries } of readers) {
    if (missingEntries !== undefined)
      found.push({ text: `The link to standby ${name} is broken`, about: `Seed it again: ${breakage(missingEntries)}.` });
  }
  return found;
}

/**
 * The notice above every page. A primary has none.
 * @param {Link | undefined} status
 */
export function roleNotice(status) {
  const role = status && ROLES[groupsOf(status).some((group) => group.fenced) ? "fenced" : status.role];
  if (!role) return null;
  return h("p", { class: "role", role: "status" }, h("b", null, `${role[0]}.`), ` ${role[1]} `, link("Link status", "system"));
}

/**
 * Returns a function that draws the section from this node's view. It also polls the leader's view, which has the lag but needs the
 * admin role.
 * @param {HTMLElement} root
 * @param {AbortSignal} life
 * @returns {(own: Link | undefined) => void}
 */
export function linkSection(root, life) {
  /** @type {Link | undefined} */
  let own;
  /** @type {Link | undefined} */
  let leaders;
  let isWatching = false;
  const draw = () => show(root, own && section("Standby link", groupsOf(leaders ?? own).map(group)));
  return (status) => {
    own = status;
    if (own && !isWatching) {
      isWatching = true;
      watch(
        life,
        (/** @type {AbortSignal} */ signal) => get("api/v1/system/link?leader=true", { signal }),
        (/** @type {{ data?: Link, failure?: Error }} */ { data, failure }) => {
          leaders = failure ? undefined : data;
          draw();
        },
      );
    }
    draw();
  };
}

/** @param {Link} status */
function group(status) {
  const { follower, readers } = status;
  const sinceUs = status.promotedAtUs ?? status.sinceUs;
  return [
    status.group !== undefined && h("h3", null, `Raft group ${status.group}`),
    alarms(status).map(({ text, about }) => h("p", { class: "alarm", role: "alert" }, `${text}. ${about}`)),
    follower?.error && h("p", { class: "alarm", role: "alert" }, follower.error),
    facts([
      ["Cluster role", status.role],
      sinceUs && ["Since", when(new Date(sinceUs / 1000).toISOString())],
      follower && ["Name at the source", status.name],
      status.position && ["Last source entry", count(status.position.index)],
      ...(follower ? progress(follower) : []),
      readers && ["Log held for standbys", status.holding ? "Yes" : badge("No: a standby may need a new seed", "bad")],
    ]),
    readers && readerTable(readers),
  ];
}

/** @param {Follower} follower */
function progress({ state, source, lagEntries, lagMs, lastAnswerMs, digest }) {
  if (state === "idle") return [["State", "Only the leader copies, and its status is not available."]];
  return [
    ["State", badge(state, STATES[state])],
    ["Source node", source],
    ["Lag", lastAnswerMs === null ? UNKNOWN : `${span(lagMs / 1000)}, ${count(lagEntries)} entries`],
    ["Last response", lastAnswerMs === null ? "never" : `${span(lastAnswerMs / 1000)} ago`],
    digest && ["State comparison", badge(`${digest.equal ? "equal" : "different"} at entry ${count(digest.index)}`, digest.equal ? "good" : "bad")],
  ];
}

/** @param {Reader[]} readers */
function readerTable(readers) {
  /** @type {{ title: string, number?: boolean, cell: (reader: Reader) => string }[]} */
  const columns = [
    { title: "Standby", cell: (reader) => reader.name },
    { title: "Entries behind", number: true, cell: (reader) => count(reader.behindEntries) },
    { title: "Entries purged", number: true, cell: (reader) => count(reader.missingEntries ?? 0) },
    { title: "Last report", number: true, cell: (reader) => `${span(reader.idleMs / 1000)} ago` },
  ];
  return table({ label: "Standbys", columns, rows: readers, key: (/** @type {Reader} */ reader) => reader.name, empty: "" });
}

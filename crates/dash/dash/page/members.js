// Members of a cluster: how they are, and changing who belongs to it.

import { Failure, call } from "./api.js";
import { h, show } from "./dom.js";
import { UNKNOWN, bytes, count, local, of, span } from "./format.js";
import { confirm, field, form, open, text } from "./forms.js";
import { badge, button, say, table } from "./parts.js";

const MEMBERSHIP = "api/v1/system/raft/membership";
/** A write that takes longer is none. */
const PROBE_MS = 10_000;

const STATES = {
  leader: "good",
  follower: "good",
  learner: "fair",
  candidate: "fair",
  unreachable: "bad",
  shutdown: "bad",
};

/** @param {{ diskUsedPct?: number, diskFreeBytes?: number, diskFull: boolean } | undefined} report */
function disk(report) {
  if (report?.diskUsedPct === undefined) return UNKNOWN;
  const used = `${report.diskUsedPct}%`;
  return [
    report.diskFull ? badge(`${used}, full`, "bad") : used,
    h("small", null, `${bytes(report.diskFreeBytes)} free`),
  ];
}

/** @param {number | undefined} ms A member's clock minus the majority's time. */
function offset(ms) {
  if (ms === undefined) return UNKNOWN;
  return Math.abs(ms) < 1000 ? "under 1 s" : badge(`${span(Math.abs(ms) / 1000)} ${ms > 0 ? "ahead" : "behind"}`, "fair");
}

/** A table of the answer of `raft/members`; `changed()` is called after an action. */
export const members = ({ members: rows, voters }, changed) =>
  table({
    label: "Nodes",
    rows,
    key: (row) => String(row.nodeId),
    empty: "No cluster members found.",
    columns: [
      {
        title: "Node",
        cell: (row) => [
          h("b", null, String(row.nodeId)),
          row.local && " (this node)",
          row.hostname && h("small", null, row.hostname),
          h("small", null, row.httpAddr ?? ""),
        ],
      },
      {
        title: "State",
        cell: (row) => [
          badge(row.state, row.reason ? "bad" : STATES[row.state]),
          (row.error ?? row.reason) && h("small", null, row.error ?? `Not serving: ${row.reason}`),
          row.report?.snapshot && h("small", null, `This node is ${row.report.snapshot.description}.`),
        ],
      },
      {
        title: "Replication lag",
        number: true,
        cell: (row) =>
          row.lagEntries === null || row.lagEntries === undefined ? UNKNOWN : of(row.lagEntries, "entry", "entries"),
      },
      { title: "Log", number: true, more: true, cell: (row) => bytes(row.log?.bytes) },
      { title: "Store", number: true, more: true, cell: (row) => bytes(row.store?.usedBytes) },
      { title: "Memory", number: true, more: true, cell: (row) => bytes(row.host?.anonBytes ?? row.host?.rssBytes) },
      { title: "Disk", number: true, cell: (row) => disk(row.report) },
      { title: "Clock offset", number: true, more: true, cell: (row) => offset(row.report?.clockOffsetMs) },
      {
        title: "Sync time",
        number: true,
        more: true,
        cell: (row) => (row.report?.syncUs ? span(row.report.syncUs / 1e6) : UNKNOWN),
      },
      { title: "Uptime", more: true, cell: (row) => span(row.uptimeSeconds) },
      { title: "Version", more: true, cell: (row) => row.version ?? UNKNOWN },
      {
        title: h("span", { class: "unseen" }, "Actions"),
        cell: (row) =>
          h(
            "div",
            { class: "row-actions" },
            row.role === "learner" && button("Promote", () => promote(row, changed), "quiet"),
            button("Remove", () => remove(row, voters, changed), "quiet"),
          ),
      },
    ],
  });

/** Whether the cluster commits: only a write tells. Answers how long it took. */
async function probe() {
  const began = performance.now();
  try {
    const body = { value: "probe", ttlSeconds: 60 };
    await call("PUT", "api/v1/kv/ops/probe", { body, signal: AbortSignal.timeout(PROBE_MS) });
  } catch (error) {
    if (!(error instanceof Failure) && error.name !== "TimeoutError") throw error;
    if ([401, 403].includes(error.status)) throw error;
    const why = error instanceof Failure ? error.message : `no response within ${span(PROBE_MS / 1000)}`;
    throw new Failure(
      0,
      `The test write failed (${why}). Restore the unreachable nodes before you make any other change.`,
    );
  }
  return (performance.now() - began) / 1000;
}

/** A button that asks with a write whether the cluster commits. */
export function probing() {
  const verdict = h("span", { role: "status" });
  const time = () => ` Tested at ${local(Date.now(), { seconds: true })}.`;
  const ask = async () => {
    show(verdict, "Writing…");
    try {
      show(verdict, `Test write committed in ${span(await probe())}.`, time());
    } catch (failure) {
      if (!(failure instanceof Failure)) throw failure;
      show(verdict, failure.message, time());
    }
  };
  return h("p", { class: "probe" }, button("Test write", ask), " ", verdict);
}

function remove(row, voters, changed) {
  const left = voters.filter((id) => id !== row.nodeId);
  const votes =
    row.role === "voter"
      ? `Remaining voters: ${left.join(", ") || "none"}. Writes will require ${count(Math.floor(left.length / 2) + 1)} of ${of(left.length, "node")}.`
      : "This node is a learner, so the quorum does not change.";
  confirm({
    title: `Remove node ${row.nodeId} from the cluster?`,
    about: [
      votes,
      "To replace the node, remove it here first. Then stop it, move its data directory aside, start it with QUEEN_RAFT_JOIN=true, and add it again.",
      "A test write runs first. If it fails, the node is not removed.",
    ],
    action: "Remove node",
    send: async () => {
      await probe();
      const { membership } = await call("DELETE", `${MEMBERSHIP}/members/${row.nodeId}`);
      say(`Removed node ${row.nodeId}. Voters: ${membership.voters.join(", ")}.`);
      changed();
    },
  });
}

function promote(row, changed) {
  confirm({
    title: `Promote node ${row.nodeId} to voter?`,
    about:
      "The node will count towards the quorum. If it is still catching up, the leader rejects the request; retry in a few seconds.",
    action: "Promote",
    kind: "main",
    send: async () => {
      const { membership } = await call("POST", `${MEMBERSHIP}/promote`, { body: { ids: [row.nodeId] } });
      say(`Promoted node ${row.nodeId}. Voters: ${membership.voters.join(", ")}.`);
      changed();
    },
  });
}

/** Opens the form that adds a node. */
export function add(changed) {
  open("Add node", (close) =>
    form({
      fields: [
        h(
          "p",
          null,
          "The node joins as a learner: it replicates the log but does not vote. Start it with an empty data directory and QUEEN_RAFT_JOIN=true.",
        ),
        field("Node ID", text("id", "", { type: "number", min: "1", required: true })),
        field("Raft address", text("raft", "", { required: true, placeholder: "10.0.0.13:7400" })),
        field("HTTP address", text("http", "", { required: true, placeholder: "10.0.0.13:6632" })),
      ],
      action: "Add",
      cancel: close,
      send: async ({ id, raft, http }) => {
        await call("POST", `${MEMBERSHIP}/learners`, { body: { id: Number(id), raft, http } });
        close();
        say(`Added node ${id} as a learner. Promote it once it has caught up.`);
        changed();
        return undefined;
      },
    }),
  );
}

/** Has all members count their rows after the same entry. */
export async function compare() {
  const { groups, ...first } = await call("POST", "api/v1/system/raft/digest");
  if (groups && first.ok) return `All nodes are consistent in all ${count(groups.length)} Raft groups.`;
  const { ok, index, members: rows } = groups?.find((/** @type {any} */ part) => !part.body.ok)?.body ?? first;
  const silent = rows.filter((row) => row.digest === null).map((row) => row.nodeId);
  if (ok) return `All ${count(rows.length)} nodes are consistent at entry ${count(index)}.`;
  return silent.length > 0
    ? `No response from node ${silent.join(", ")}.`
    : "The nodes are inconsistent. The node that differs from the majority stops automatically; replace it.";
}

// The node and its cluster: who runs, how far they are, what they use.

import { Failure, get } from "../api.js";
import { chart } from "../chart.js";
import { disk } from "../charts.js";
import { h, show } from "../dom.js";
import { bytes, count, of, span } from "../format.js";
import { add, compare, members, probing } from "../members.js";
import { follow, node } from "../node.js";
import { button, facts, figure, figures, head, missing, part, say, section, table } from "../parts.js";
import { RECORDED_GAP_MS, joined, watchUsage } from "../recorded.js";
import { linkSection } from "../standby.js";
import { watch } from "../watch.js";

export const title = () => "System";

export function open(root, _, life) {
  const numbers = h("div");
  const alarm = h("div");
  const nodes = h("div");
  const manager = h("div");
  const inner = h("div");
  const groups = h("div");
  const standby = h("div");
  const drawLink = linkSection(standby, life);
  const changes = h(
    "div",
    { class: "actions", hidden: true },
    button("Add node", () => add(() => look())),
    button("Check consistency", compared),
  );
  const log = disk();
  const memory = chart({
    title: "Memory",
    note: "includes memory-mapped files",
    format: bytes,
    unit: "bytes",
    lines: [{ key: "memory", name: "resident" }],
  });
  let look;
  root.append(
    head("System", "Status of this node and its cluster."),
    alarm,
    numbers,
    section("Nodes", manager, nodes, h("div", { class: "actions" }, changes, probing())),
    groups,
    standby,
    h("section", { class: "charts" }, log.element, memory.element),
    section("Node metrics", inner),
  );
  let recorded = [];
  const drawCharts = () => {
    const samples = joined(recorded, node.work, "memory");
    log.draw(samples, RECORDED_GAP_MS);
    memory.draw(samples, RECORDED_GAP_MS);
  };
  watchUsage(life, (samples) => {
    recorded = samples;
    drawCharts();
  });
  follow(life, () => {
    show(alarm, warning(quorum(node.members)));
    part(numbers, { data: node.health, failure: node.failures.health }, summary);
    show(groups, node.health?.raft?.groups ? section("Raft groups", raftGroups(node.health.raft.groups)) : null);
    drawLink(node.health?.raft?.link);
    part(inner, { data: node.series, failure: node.failures.series }, figuresOf);
    drawCharts();
    if (node.isAlone) show(nodes, ALONE());
    else if (node.failures.members) show(nodes, missing(node.failures.members));
    else if (node.members) look ??= watch(life, (signal) => get("api/v1/raft/members", { signal }), draw);
  });

  function draw(state) {
    changes.hidden = Boolean(state.failure);
    const name = state.data?.managedBy;
    show(manager, name ? h("p", null, `Managed by ${name}. Add, replace and remove nodes there.`) : null);
    part(nodes, state, (data) => members(data, look));
  }
}

const ALONE = () =>
  h(
    "p",
    { class: "empty" },
    "Single node: data is not replicated. Run three or five nodes to tolerate a node failure.",
  );

async function compared() {
  try {
    say(await compare());
  } catch (failure) {
    if (!(failure instanceof Failure)) throw failure;
    say(missing(failure).textContent, "bad");
  }
}

/** How a cluster stands: whether it can commit, and what it can still lose. */
function quorum(members) {
  if (!members) return undefined;
  const voters = members.members.filter((member) => member.role === "voter");
  // Only the leader observes the other nodes. A follower passes on the leader's view when it can get it.
  const isKnown = members.viewLeaderId !== null;
  const live = voters.filter((member) => member.state !== "unreachable");
  const needed = Math.floor(voters.length / 2) + 1;
  return { voters: voters.length, needed, live: isKnown ? live.length : null, hasLeader: members.leaderId !== null };
}

/** What a cluster can still lose, when that is not what it should be. */
function warning(state) {
  if (!state) return null;
  const alarm = (text) => h("p", { class: "alarm", role: "alert" }, text);
  if (!state.hasLeader)
    return alarm(
      "The cluster has no leader. Writes are unavailable until a majority of the nodes is running. Restore the unreachable nodes before you make any other change.",
    );
  if (state.live === null || state.live === state.voters) return null;
  const answer = `${count(state.live)} of ${of(state.voters, "voter")} reachable.`;
  return alarm(state.live <= state.needed ? `${answer} One more failure will stop all writes.` : answer);
}

/** @param {any[]} rows The `raft.groups` field of `/health`. */
function raftGroups(rows) {
  /** @type {{ title: string, number?: boolean, cell: (row: any) => string }[]} */
  const columns = [
    { title: "Group", number: true, cell: (row) => count(row.group) },
    { title: "Role of this node", cell: (row) => row.role },
    { title: "Leader", cell: (row) => (row.leaderId ? `Node ${row.leaderId}` : row.leader ? "This node" : "None") },
    { title: "Term", number: true, cell: (row) => count(row.term) },
    { title: "Applied index", number: true, cell: (row) => count(row.applied) },
    { title: "State", cell: (row) => row.reason ?? (row.placed ? "Ready" : "Waiting for a change of tenant pins") },
  ];
  return table({ label: "Raft groups", columns, rows, key: (/** @type {any} */ row) => row.group, empty: "" });
}

/**
 * The entry that stopped the node, or one of its Raft groups.
 * @param {any} raft The `raft` field of `/health`.
 */
function applyFailure(raft) {
  if (!Array.isArray(raft?.apply)) return raft?.apply?.failure;
  const stopped = raft.apply.find((/** @type {any} */ part) => part.apply.failure);
  return stopped && { ...stopped.apply.failure, error: `Raft group ${stopped.group}: ${stopped.apply.failure.error}` };
}

function summary({ status, reason, version, raft }) {
  const failure = applyFailure(raft);
  return [
    status !== "healthy" &&
      h("p", { class: "alarm", role: "alert" }, `This node is unavailable: ${reason ?? "no reason reported"}.`),
    figures(
      figure("Role", raft.role),
      figure(
        "Applied index",
        count(raft.applied),
        raft.commit > raft.applied ? `of ${count(raft.commit)} committed` : "up to date",
      ),
      figure("Term", count(raft.term)),
      figure("Uptime", span(node.series?.("queen_uptime_seconds") && Math.round(node.series("queen_uptime_seconds")))),
      figure("Version", version),
    ),
    failure &&
      h(
        "p",
        { class: "alarm", role: "alert" },
        `Entry ${count(failure.index)} cannot be applied: ${failure.error}. Its digest is ${failure.digest}.`,
      ),
  ];
}

function figuresOf(series) {
  const both = (name) => {
    // Of nothing that happened lately the quantiles are 0.
    const [half, most] = [series(name, 'quantile="0.5"'), series(name, 'quantile="0.99"')];
    return most ? `p50 ${span(half)}, p99 ${span(most)}` : null;
  };
  const isFull = series("queen_raft_storage_full");
  return facts([
    ["Disk space", isFull === null ? null : isFull === 1 ? "Full: pushes are rejected" : "OK"],
    [
      "Queue logs",
      `${bytes(series("queen_raft_log_storage", 'kind="bytes"'))} in ${of(series("queen_raft_log_storage", 'kind="files"'), "file")}`,
    ],
    ["Log fsync latency", both("queen_raft_log_fsync_seconds")],
    ["Apply latency", both("queen_raft_apply_entry_seconds")],
    ["Waiting long polls", count(series("queen_parked_long_polls"))],
    ["Queued writes", count(series("queen_raft_command_queue_depth"))],
    ["Rows awaiting checkpoint", count(series("queen_raft_store_ram_rows", 'kind="dirty"'))],
    ["Checksum failures", count(series("queen_raft_checksum_failures_total"))],
  ]);
}

// Consumer groups: where they are, moving them, removing them.

import { groupState, lastPoll, workerCount } from "./activity.js";
import { call, get, query, segment } from "./api.js";
import { pauseButton } from "./control.js";
import { h } from "./dom.js";
import { editFilter } from "./filter.js";
import { about, count, group as named, of } from "./format.js";
import { choice, confirm, field, form, open, text } from "./forms.js";
import { bar, button, fill, link, say, table } from "./parts.js";

/** A table of rows of `consumer-groups`; `changed()` is called after an action. */
export function groups(rows, { empty, changed, activity, withQueue = true }) {
  const most = Math.max(...rows.map((row) => row.totalLag));
  return table({
    label: "Consumer groups",
    rows,
    key: (row) => JSON.stringify([row.name, row.queueName]),
    empty,
    columns: [
      {
        title: "Group",
        cell: (row) => [
          link(named(row.name), "consumers", row.name),
          row.kind === "kafka" && h("small", null, `Kafka group, ${of(row.liveMembers, "live member")}`),
          row.filtered && h("small", null, `where ${row.whereText}`),
          withQueue && h("small", { class: "less" }, row.queueName),
          h("small", { class: "less" }, groupState(row, activity)),
          h("small", { class: "less" }, "Workers: ", workerCount(row, activity)),
          activity && h("small", { class: "less" }, "Last poll: ", lastPoll(row, activity)),
        ],
      },
      withQueue && { title: "Queue", more: true, cell: (row) => link(row.queueName, "queues", row.queueName) },
      { title: "Lag", number: true, cell: (row) => bar(count(row.totalLag), row.totalLag / most) },
      { title: "Time lag", number: true, cell: (row) => (row.totalLag > 0 ? about(row.maxTimeLag) : "0 s") },
      {
        title: "Lagging partitions",
        number: true,
        extra: true,
        cell: (row) => `${count(row.partitionsWithLag)} of ${count(row.partitions)}`,
      },
      { title: "State", more: true, cell: (row) => groupState(row, activity) },
      { title: "Workers", number: true, more: true, cell: (row) => workerCount(row, activity) },
      { title: "Last poll", more: true, cell: (row) => lastPoll(row, activity) },
      {
        title: h("span", { class: "unseen" }, "Actions"),
        cell: (row) =>
          h(
            "div",
            { class: "row-actions" },
            pauseButton({ queue: row.queueName, consumerGroup: row.name }, activity?.pauses ?? [], changed, "quiet"),
            row.filtered && button("Edit filter", () => editFilter(row, changed), "quiet"),
            button("Seek", () => seek(row, changed), "quiet"),
            button("Delete", () => remove(row, changed), "quiet"),
          ),
      },
    ].filter(Boolean),
  });
}

/** Shows in `root` how many messages the group could receive again. */
function countRepeats(root, { name, queueName }, filter) {
  const counted = h("div");
  const ask = () => get(`api/v1/consumer-groups/${segment(name)}/queues/${segment(queueName)}/consumed${query(filter)}`);
  root.replaceChildren(counted);
  fill(counted, ask, ({ messages }) => h("p", null, h("b", null, `Up to ${of(messages, "message")} could run again.`)));
}

/** Moves a group on a queue, or on one partition of it. */
export function seek({ name, queueName, totalLag }, changed, partition = "") {
  const at = text("at", "", { type: "datetime-local", step: "1" });
  const to = choice(
    "to",
    [
      ["time", "Timestamp"],
      ["end", "Latest (skip all pending messages)"],
    ],
    "time",
  );
  const timeField = field(
    "Time",
    at,
    "Local time. The group resumes at the first message at or after this time, even if it has already consumed it.",
  );
  const [only, repeats] = [text("partition", partition), h("div")];
  const recount = () => {
    timeField.hidden = to.value === "end";
    if (timeField.hidden || !at.value) repeats.replaceChildren();
    else countRepeats(repeats, { name, queueName }, { from: new Date(at.value).toISOString(), partition: only.value });
  };
  to.onchange = at.onchange = only.onchange = recount;
  open(`Seek ${named(name)} on ${queueName}`, (close) =>
    form({
      fields: [
        h(
          "p",
          null,
          `Current lag: ${of(totalLag ?? 0, "message")}. A seek cancels active leases, so in-flight messages may be redelivered.`,
        ),
        field("Seek to", to),
        timeField,
        field("Partition", only, "Leave empty to seek all partitions."),
        repeats,
      ],
      action: "Seek",
      cancel: close,
      send: async (values) => {
        const isEnd = values.to === "end";
        if (!isEnd && !values.at) return h("p", { class: "missing" }, "Enter a time.");
        const one = values.partition ? `/partitions/${segment(values.partition)}` : "";
        const path = `api/v1/consumer-groups/${segment(name)}/queues/${segment(queueName)}${one}/seek`;
        const body = isEnd ? { toEnd: true } : { timestamp: new Date(values.at).toISOString() };
        const moved = await call("POST", path, { body });
        close();
        say(`Updated the position of ${named(name)} in ${of(moved.partitionsUpdated, "partition")} of ${queueName}.`);
        changed();
        return undefined;
      },
    }),
  );
}

function remove({ name, queueName }, changed) {
  const repeats = h("div");
  countRepeats(repeats, { name, queueName }, {});
  confirm({
    title: `Delete consumer group ${named(name)} from ${queueName}?`,
    about: [
      "This deletes the group's cursors and cancels its leases.",
      "If the queue has a retention for consumed messages, that can then remove the group's backlog.",
      "A consumer that polls with this name again starts a new group, which may begin at the oldest message.",
    ],
    fields: [repeats],
    action: "Delete group",
    send: async () => {
      await call("DELETE", `api/v1/consumer-groups/${segment(name)}/queues/${segment(queueName)}`);
      say(`Deleted consumer group ${named(name)} from ${queueName}.`);
      changed();
    },
  });
}

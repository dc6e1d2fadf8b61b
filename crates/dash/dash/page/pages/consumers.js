// All consumer groups, or the places of one.

import { watchActivity } from "../activity.js";
import { get, segment } from "../api.js";
import { h } from "../dom.js";
import { count, group as named, of, span } from "../format.js";
import { groups, seek } from "../groups.js";
import { lagging } from "../lag.js";
import { badge, bar, button, head, link, part, section, table } from "../parts.js";
import { watch } from "../watch.js";
import { workerSection } from "../workers.js";

export const title = ([group]) => (group === undefined ? "Consumers" : named(group));

const ROWS_MAX = 200;
/** A group in more partitions is not listed place by place. */
const PLACES_MAX = 2000;

export const open = (root, [group], life) => (group === undefined ? all(root, life) : one(root, group, life));

function all(root, life) {
  let last = {};
  let activity;
  const lag = lagging(life, {});
  const filter = h("input", {
    type: "search",
    placeholder: "Group or queue name",
    "aria-label": "Filter by group or queue",
    spellcheck: "false",
    oninput: () => draw(),
  });
  const list = h("div");
  root.append(
    head("Consumers", "Lag, activity and workers of each consumer group, by queue."),
    h("div", { class: "filters" }, filter),
    list,
    workerSection(life),
    lag.element,
  );
  const changed = () => {
    look();
    lookAtActivity();
    lag.look();
  };
  const draw = () =>
    part(list, last, (rows) => {
      const wanted = filter.value.toLowerCase();
      const found = rows.filter((row) => `${named(row.name)}\n${row.queueName}`.toLowerCase().includes(wanted));
      return [
        groups(found.slice(0, ROWS_MAX), {
          empty: rows.length === 0 ? "No consumer groups yet." : "No consumer groups match the filter.",
          changed,
          activity,
        }),
        found.length > ROWS_MAX && h("p", { class: "note" }, `Showing the first ${count(ROWS_MAX)} of ${count(found.length)}.`),
      ];
    });
  const look = watch(
    life,
    (signal) => get("api/v1/consumer-groups", { signal }),
    (state) => {
      last = state;
      draw();
    },
  );
  const lookAtActivity = watchActivity(life, (found) => {
    activity = found;
    draw();
  });
}

function one(root, group, life) {
  let last = {};
  let activity;
  const lag = lagging(life, { consumerGroup: group });
  const summary = h("div");
  const places = h("div");
  root.append(
    head(named(group), link("All consumer groups", "consumers")),
    section("Queues", summary),
    workerSection(life, group),
    lag.element,
    section("All partitions", places),
  );
  const load = async (signal) => {
    const rows = (await get("api/v1/consumer-groups", { signal })).filter((row) => row.name === group);
    const cursors = rows.reduce((sum, row) => sum + Math.max(row.partitionCursors, row.partitionsWithLag), 0);
    const isListed = rows.length > 0 && cursors <= PLACES_MAX;
    return {
      rows,
      cursors,
      detail: isListed ? await get(`api/v1/consumer-groups/${segment(group)}`, { signal }) : undefined,
    };
  };
  const changed = () => {
    look();
    lookAtActivity();
    lag.look();
  };
  const draw = () =>
    part(summary, last, ({ rows }) => groups(rows, { empty: "Consumer group not found.", changed, activity }));
  const lookAtActivity = watchActivity(life, (found) => {
    activity = found;
    draw();
  });
  const look = watch(life, load, (state) => {
    last = state;
    draw();
    part(places, { data: state.failure ? undefined : state.data }, (data) => cursors(data, group, changed));
  });
}

function cursors({ rows, cursors, detail }, group, changed) {
  if (rows.length === 0) return null;
  if (!detail)
    return h(
      "p",
      { class: "empty" },
      `This group reads ${of(cursors, "partition")}, too many to list. Use the filter above to find a lagging one.`,
    );
  const all = Object.entries(detail).flatMap(([queue, { partitions }]) =>
    partitions.map((place) => ({ queue, ...place })),
  );
  all.sort((a, b) => b.offsetLag - a.offsetLag || order(a, b));
  const most = Math.max(...all.map((place) => place.offsetLag));
  return [
    table({
      label: "Partitions",
      rows: all.slice(0, ROWS_MAX),
      key: (place) => JSON.stringify([place.queue, place.partition]),
      empty: "No partitions.",
      columns: [
        { title: "Partition", cell: (place) => link(place.partition, "messages", place.queue, place.partition) },
        { title: "Queue", more: true, cell: (place) => link(place.queue, "queues", place.queue) },
        { title: "Lag", number: true, cell: (place) => bar(count(place.offsetLag), place.offsetLag / most) },
        { title: "Time lag", number: true, cell: (place) => span(place.timeLagSeconds) },
        { title: "Consumed", number: true, more: true, cell: (place) => count(place.totalConsumed) },
        { title: "Lease", more: true, cell: (place) => (place.leaseActive ? badge("in flight", "good") : "") },
        {
          title: h("span", { class: "unseen" }, "Actions"),
          cell: (place) =>
            h(
              "div",
              { class: "row-actions" },
              button(
                "Seek",
                () =>
                  seek({ name: group, queueName: place.queue, totalLag: place.offsetLag }, changed, place.partition),
                "quiet",
              ),
            ),
        },
      ],
    }),
    all.length > ROWS_MAX &&
      h("p", { class: "note" }, `Showing the top ${count(ROWS_MAX)} of ${count(all.length)} partitions by lag.`),
  ];
}

const order = (a, b) => (a.queue + a.partition < b.queue + b.partition ? -1 : 1);

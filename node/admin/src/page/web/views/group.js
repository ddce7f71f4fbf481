/**
 * One group: its lag and the causes, its partitions, its members and its rebalances.
 * @module
 */

import { groupActions } from "../actions/group.js";
import { chart } from "../chart.js";
import { h } from "../lib/dom.js";
import { formatCompact, formatCount, formatDuration, formatNumber, formatTime } from "../lib/format.js";
import { topicLink } from "../lib/links.js";
import { commandOn } from "../ui/command.js";
import { pageHeader, section, stat, stats } from "../ui/components.js";
import { emptyState, renderLive } from "../ui/states.js";
import { dataTable } from "../ui/table.js";
import { HISTORY_COLUMNS, groupStateTone } from "./groups.js";
import { lagCauses, nextRecordsUrl } from "./lag-causes.js";
import { LAG_COLUMN, TIME_LAG_COLUMN, describeLag, formatTimeLag } from "./lag.js";
import { SHARE_PARTITION_COLUMNS, attemptSection, deliverySection, shareWarnings } from "./share-group.js";

/** @typedef {import("../ui/table.js").Column} Column */

/** A shorter table needs no filter. */
const FILTER_ROWS_MIN = 10;

/** @type {Column[]} */
const REBALANCE_COLUMNS = [
  { title: "Time", value: (row) => row.timestamp, cell: (row) => formatTime(row.timestamp) },
  { title: "Generation", kind: "number", optional: true, value: (row) => row.generation },
  { title: "Cause", kind: "text", value: (row) => row.cause },
  { title: "Member", kind: "text", value: (row) => row.member },
  { title: "Duration", kind: "number", value: (row) => row.seconds, cell: (row) => formatDuration(row.seconds) },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openGroup(container, name) {
  /** @type {{ topic: string }[]} */
  let partitions = [];
  const actions = groupActions(name, () => [...new Set(partitions.map(({ topic }) => topic))]);
  const parent = { label: "Consumer groups", href: "#/groups" };
  const content = h("div", { class: "stack" });
  container.append(pageHeader({ title: name, parent, actions }), content, commandOn("group describe", [name]));
  return renderLive(content, "group", { name }, (group) => {
    partitions = group.partitions;
    return [
      h("div", { id: "lag-causes", class: "stack" }, lagCauses(group), group.share && shareWarnings(group.share)),
      groupStats(group),
      group.share && deliverySection(group),
      lagCharts(group),
      partitionSection(group),
      group.share && attemptSection(group.share),
      memberSection(group),
      rebalanceSection(group),
    ];
  });
}

/** @param {any} group */
function groupStats(group) {
  return stats(
    stat("State", group.state, groupStateTone(group.state)),
    stat("Lag", describeLag(group)),
    stat("Time lag", group.lag === null ? "–" : formatTimeLag(group.lag_seconds)),
    stat("Members", formatNumber(group.members.length)),
    stat("Partitions", formatNumber(group.partition_count)),
    stat("Coordinator", `Node ${group.coordinator}`),
  );
}

/** @param {any} group */
function lagCharts({ history }) {
  const charts = h(
    "div",
    { class: "charts" },
    chart("Lag", history, [{ name: "Records", column: HISTORY_COLUMNS.records }], formatCompact),
    chart("Time lag", history, [{ name: "Oldest record", column: HISTORY_COLUMNS.seconds }], formatDuration),
  );
  const note = "Lag is sampled only while the web UI is open. For a complete history, use the Prometheus metrics.";
  return h("div", { class: "stack" }, charts, h("small", { class: "muted" }, note));
}

/** @param {any} group */
function partitionSection({ partitions, partition_count: total, members, share }) {
  const names = new Map(members.map((/** @type {any} */ { member, name }) => [member, name]));
  const owner = (/** @type {any} */ { member, target_member: target }) =>
    (target ?? member) === member ? names.get(member) : `${names.get(member) ?? "–"} → ${names.get(target) ?? "–"}`;
  const omitted = total - partitions.length;
  const table = dataTable({
    label: "Partitions",
    columns: [
      { title: "Topic", kind: "name", value: (row) => row.topic, cell: (row) => topicLink(row.topic) },
      { title: "Partition", kind: "number", value: (row) => row.partition },
      LAG_COLUMN,
      { ...TIME_LAG_COLUMN, optional: true },
      {
        title: share ? "Start offset" : "Committed offset",
        kind: "number",
        value: (row) => row.committed_offset,
        cell: offsetLink,
      },
      !share && { title: "High watermark", kind: "number", optional: true, value: (row) => row.high_watermark },
      !share && { title: "Member", kind: "text", value: owner },
      ...(share ? SHARE_PARTITION_COLUMNS : []),
    ],
    rows: partitions,
    rowKey: (row) => `${row.topic}-${row.partition}`,
    filter: partitions.length >= FILTER_ROWS_MIN && "Filter by topic or member",
    footer: omitted > 0 && `Omits ${formatCount(omitted, "partition")} with less lag. The command below lists all.`,
    empty: emptyState("No partitions", "The group has no assignments and no committed offsets."),
  });
  return section({ title: "Partitions", id: "partitions" }, table);
}

/** @param {any} partition */
function offsetLink(partition) {
  if (partition.committed_offset === null) return "–";
  const props = { href: nextRecordsUrl(partition), title: "View the records from this offset" };
  return h("a", props, formatNumber(partition.committed_offset));
}

/** @param {any} group */
function memberSection({ members, partitions, share }) {
  const count = (/** @type {any} */ { partitions: current, target_partitions: target }) =>
    (target ?? current) === current ? current : `${current} → ${target}`;
  const table = dataTable({
    label: "Members",
    columns: [
      { title: "Member", kind: "name", value: (row) => row.name, cell: (row) => [row.name, h("small", null, row.member)] },
      { title: "Host", value: (row) => row.host.replace(/^\//, "") },
      { title: "Partitions", kind: "number", value: (row) => row.partitions, cell: count },
      !share && { title: "Assignment", kind: "text", optional: true, cell: (row) => assignment(row.member, partitions) },
    ],
    rows: members,
    rowKey: (row) => row.member,
    filter: members.length >= FILTER_ROWS_MIN && "Filter members",
    empty: emptyState("No members", "Consumers that assign their own partitions do not join the group."),
  });
  return section({ title: "Members", id: "members" }, table);
}

/**
 * Lists a member's partitions, with one line for each topic.
 * @param {string} member
 * @param {any[]} partitions
 */
function assignment(member, partitions) {
  const assigned = partitions.filter((row) => row.member === member);
  return [...new Set(assigned.map((row) => row.topic))].map((topic) => {
    const indexes = assigned.filter((row) => row.topic === topic).map((row) => h("span", { class: "chip" }, row.partition));
    return h("div", { class: "chips" }, topic, indexes);
  });
}

/** @param {any} group */
function rebalanceSection({ rebalances }) {
  const empty = emptyState("No rebalances", "The coordinator has recorded no rebalance of this group.");
  const table = dataTable({ label: "Rebalances", columns: REBALANCE_COLUMNS, rows: rebalances.toReversed(), empty });
  return section({ title: "Rebalances", id: "rebalances" }, table);
}

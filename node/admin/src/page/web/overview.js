/**
 * The Overview: problems first, then throughput, nodes, consumer lag and healing.
 * @module
 */

import { chart } from "./chart.js";
import { healingSection } from "./healing.js";
import { subscribe } from "./lib/api.js";
import { h, render } from "./lib/dom.js";
import { formatBytes, formatCompact, formatCount, formatDuration, formatNumber, formatOrUnknown } from "./lib/format.js";
import { groupLink } from "./lib/links.js";
import { session } from "./lib/session.js";
import { problemList } from "./problems.js";
import { command } from "./ui/command.js";
import { badge, pageHeader, section, stat, stats } from "./ui/components.js";
import { renderLive } from "./ui/states.js";
import { dataTable } from "./ui/table.js";

/**
 * @typedef {object} ClusterNode
 * @property {number} id
 * @property {string | null} address
 * @property {string | null} rack
 * @property {string[]} roles
 * @property {"active" | "fenced" | "stopping" | "controller" | "unknown"} state
 * @property {boolean} answers whether the broker responded to the last query
 * @property {boolean} drained
 * @property {number | null} disk_total_bytes
 * @property {number | null} disk_available_bytes
 * @property {number | null} connections
 * @property {number | null} leads the number of partitions that it leads
 * @property {number | null} behind the number of its out-of-sync replicas
 * @property {number | null} produced_bytes_per_second
 * @property {number | null} fetched_bytes_per_second
 *
 * @typedef {object} LaggingGroup
 * @property {string} group
 * @property {boolean} has_members
 * @property {boolean} has_offsets
 * @property {boolean} is_growing
 * @property {number | null} lag
 * @property {number | null} lag_seconds
 * @property {number | null} more_seconds the change of `lag_seconds` within the last minute
 *
 * @typedef {object} Overview The response of `api/overview`.
 * @property {number | null} controller
 * @property {number | null} stale_seconds
 * @property {import("./problems.js").Problem[]} problems
 * @property {ClusterNode[]} nodes
 * @property {number} topics
 * @property {number} partitions
 * @property {number} internal_partitions
 * @property {number | null} under_replicated
 * @property {number | null} offline
 * @property {import("./chart.js").Point[]} history
 * @property {LaggingGroup[]} late_groups
 * @property {number} more_late_groups
 * @property {number} idle_groups the number of lagging groups without members whose lag does not grow
 * @property {boolean} has_groups_look whether the groups could be listed
 */

/** A smaller change of a group's lag is the normal fluctuation between two commits. */
const TREND_SECONDS_MIN = 5;

const canDescribeCluster = () => !session.user || session.may.see_cluster;

/**
 * @param {HTMLElement} main
 * @returns {() => void} closes the view
 */
export function openOverview(main) {
  const content = h("div", { class: "stack" });
  const healing = h("div", null);
  main.replaceChildren(pageHeader({ title: "Overview" }), content, healing);
  const subscriptions = [renderLive(content, "overview", {}, overviewContent)];
  if (canDescribeCluster()) {
    /** @param {import("./healing.js").HealingResponse} response */
    const update = (response) => render(healing, healingSection(response));
    subscriptions.push(subscribe("health", {}, update, (error) => update({ healing: null, healing_error: error.message })));
  }
  return () => subscriptions.forEach((unsubscribe) => unsubscribe());
}

/** @param {Overview} overview */
function overviewContent(overview) {
  const byteSeries = [{ name: "Produced", column: 2 }, { name: "Fetched", column: 3 }];
  return [
    problemList(overview.problems),
    summary(overview),
    h(
      "div",
      { class: "charts" },
      chart("Records/s", overview.history, [{ name: "Produced", column: 1 }], formatCompact),
      canDescribeCluster() && chart("Bytes/s", overview.history, byteSeries, formatBytes),
    ),
    section({ id: "nodes", title: "Nodes" }, nodeTable(overview), command("cluster", "nodes")),
    section({ id: "consumer-lag", title: "Consumer lag" }, lagTable(overview), command("group", "list")),
  ];
}

/** @param {Overview} overview */
function summary(overview) {
  const { controller, offline, under_replicated: underReplicated, internal_partitions: internal } = overview;
  const brokers = overview.nodes.filter((node) => node.roles.includes("broker"));
  const online = brokers.filter((node) => node.state === "active" && node.answers).length;
  const ifCurrent = (/** @type {string} */ text) => (overview.stale_seconds === null ? text : "unknown");
  const internalNote = internal > 0 ? `+ ${formatNumber(internal)} internal` : undefined;
  const controllerName = controller === null ? "None" : `Node ${controller}`;
  return stats(
    stat("Brokers online", ifCurrent(`${online} of ${brokers.length}`), online < brokers.length ? "warning" : "neutral"),
    stat("Controller", ifCurrent(controllerName), controller === null ? "danger" : "neutral"),
    stat("Topics", formatNumber(overview.topics)),
    stat("Partitions", formatNumber(overview.partitions - internal), "neutral", internalNote),
    stat("Under-replicated", formatOrUnknown(underReplicated), underReplicated ? "warning" : "neutral"),
    stat("Offline partitions", formatOrUnknown(offline), offline ? "danger" : "neutral"),
  );
}

/** @param {Overview} overview */
function nodeTable({ nodes, controller, stale_seconds: staleSeconds }) {
  const roles = (/** @type {ClusterNode} */ node) => {
    const isActive = node.id === controller && staleSeconds === null;
    return node.roles.map((role) => (role === "controller" && isActive ? "active controller" : role)).join(", ");
  };
  const address = (/** @type {ClusterNode} */ node) => `${node.address ?? "–"}${node.rack ? ` (rack ${node.rack})` : ""}`;
  /** @type {import("./ui/table.js").Column<ClusterNode>[]} */
  const resourceColumns = [
    { title: "Disk", value: (node) => node.disk_available_bytes, cell: diskUsage },
    numberColumn("Connections", (node) => node.connections, formatNumber),
    numberColumn("Produced", (node) => (node.answers ? node.produced_bytes_per_second : null), formatByteRate),
    numberColumn("Fetched", (node) => (node.answers ? node.fetched_bytes_per_second : null), formatByteRate),
  ];
  return dataTable({
    label: "Nodes",
    rows: nodes,
    rowKey: (node) => String(node.id),
    rowProps: () => ({ tabindex: -1 }),
    pageSize: Infinity,
    columns: [
      { title: "Node", value: (node) => node.id },
      { title: "State", value: (node) => node.state, cell: stateBadge },
      { title: "Roles", optional: true, class: "node-roles", value: roles },
      { title: "Address", optional: true, value: address },
      ...(canDescribeCluster() ? resourceColumns : []),
      numberColumn("Leaders", (node) => node.leads, formatOrUnknown),
      numberColumn("Out of sync", (node) => node.behind, formatOrUnknown),
    ],
  });
}

/**
 * @template Row
 * @param {string} title
 * @param {(row: Row) => number | null} value
 * @param {(value: number | null) => string} format
 * @returns {import("./ui/table.js").Column<Row>}
 */
function numberColumn(title, value, format) {
  return { title, kind: "number", optional: true, value, cell: (row) => format(value(row)) };
}

/** @param {number | null} rate */
function formatByteRate(rate) {
  return rate === null ? "–" : `${formatBytes(rate)}/s`;
}

/**
 * A node is green only if it has just responded.
 * @param {ClusterNode} node
 */
function stateBadge({ state, answers, roles, drained }) {
  if (!roles.includes("broker")) return badge("Controller", "neutral", "The web UI does not query dedicated controllers");
  if (state === "fenced") return badge(answers ? "Fenced" : "Down", "danger", "It is fenced, and leads no partition");
  if (state === "stopping") return badge("Stopping", "warning");
  if (!answers) return badge("Not responding", "danger", "It has just failed, or this node cannot reach it");
  if (state === "unknown") return badge("Unknown");
  return drained ? badge("Drained", "info", "It leads only where no other replica can") : badge("Online", "success");
}

/** @param {ClusterNode} node */
function diskUsage({ disk_total_bytes: total, disk_available_bytes: free }) {
  if (total === null || free === null) return "–";
  const percent = Math.floor(100 * (1 - Number(free) / Number(total)));
  return h(
    "span",
    { class: "disk", title: `${percent}% of ${formatBytes(total)} used` },
    h("span", { class: percent >= 90 ? "disk-bar almost-full" : "disk-bar", style: { "--used": `${percent}%` } }),
    `${formatBytes(free)} free`,
  );
}

/** @param {Overview} overview */
function lagTable({ late_groups: groups, more_late_groups: more, idle_groups: idle, has_groups_look: isCurrent }) {
  const notes = [
    !isCurrent && h("span", null, "The current lag is unknown, because the brokers have not listed their groups."),
    isCurrent && groups.length === 0 && h("span", null, "No active group has lag."),
    more > 0 && h("a", { href: "#/groups?sort=lag" }, `${formatCount(more, "more group")} with lag`),
    idle > 0 && h("a", { href: "#/groups?members=false" }, `${formatCount(idle, "idle group")} with lag`),
  ].filter(Boolean);
  if (groups.length === 0) return h("div", { class: "card lag-notes muted" }, notes);
  return dataTable({
    label: "Lagging groups",
    rows: groups,
    rowKey: (group) => group.group,
    pageSize: Infinity,
    footer: notes.length > 0 && h("div", { class: "lag-notes" }, notes),
    columns: [
      { title: "Group", kind: "name", value: (group) => group.group, cell: (group) => groupLink(group.group) },
      { title: "Status", cell: trendBadge },
      { title: "Lag", kind: "number", value: (group) => group.lag, cell: (group) => formatOrUnknown(group.lag) },
      numberColumn("Time lag", (group) => group.lag_seconds, formatDuration),
    ],
  });
}

/** @param {LaggingGroup} group */
function trendBadge(group) {
  if (!group.has_members) return badge("No members", "warning");
  if (group.lag === null) return badge(group.has_offsets ? "Unknown" : "No commits");
  const change = group.more_seconds ?? 0;
  if (change > TREND_SECONDS_MIN) return badge(group.is_growing ? "Falling behind" : "Delayed", "warning");
  return change < -TREND_SECONDS_MIN ? badge("Catching up", "success") : badge("Active");
}

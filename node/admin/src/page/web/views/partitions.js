/**
 * The partitions of a topic, with a grid of their replicas by node.
 * @module
 */

import { h } from "../lib/dom.js";
import { formatBytes, formatNumber } from "../lib/format.js";
import { navigate, topicUrl } from "../lib/links.js";
import { commandOn } from "../ui/command.js";
import { badge, stat, stats } from "../ui/components.js";
import { controlOf, select } from "../ui/form.js";
import { renderLive } from "../ui/states.js";
import { dataTable } from "../ui/table.js";
import { formatTimeLag } from "./lag.js";

/** The most partitions that the node returns at once. For a larger topic, the user selects a range. */
const RANGE_SIZE = 500;

const ROLE_LABELS = { leader: "Leader", "in-sync": "In sync", "out-of-sync": "Out of sync", none: "No replica" };

/** @type {Record<string, string>} */
const STORE_USES = { tiering: "Tiered storage", backup: "Backup", restoring: "Restoring a backup" };

const STORE_COLUMNS = [
  storeColumn("Offsets on disk", (store, partition) => offsetRange(store.local_start_offset, partition.high_watermark)),
  storeColumn("Offsets in store", (store) => offsetRange(store.store_start_offset, store.store_end_offset)),
  storeColumn("Size in store", (store) => formatBytes(store.store_bytes)),
  storeColumn("Upload lag", (store) => formatTimeLag(store.upload_lag_seconds)),
];

/** @type {import("../shell/routes.js").OpenView} */
export function openPartitions(container, name, params) {
  return renderLive(container, "topic", { name, from: params.get("first") ?? 0, count: RANGE_SIZE }, (topic) => [
    topic.object_store && storeStats(topic.object_store),
    dataTable({
      id: "partitions",
      label: "Partitions",
      columns: [...partitionColumns(topic), ...(topic.object_store ? STORE_COLUMNS : [])],
      rows: topic.partitions,
      rowKey: (row) => row.partition,
      rowProps: () => ({ class: topic.stale_seconds !== null && "is-stale" }),
      toolbar: [topic.total > RANGE_SIZE && rangeSelect(topic), legend()],
    }),
    commandOn("topic describe", [name]),
  ]);
}

/**
 * @param {{ topic: string, nodes: number[], stale_seconds: number | null }} response
 * @returns {import("../ui/table.js").Column[]}
 */
function partitionColumns({ topic, nodes, stale_seconds: staleSeconds }) {
  const healthBadge = (/** @type {any} */ row) =>
    staleSeconds === null ? badge(health(row).label, health(row).tone) : badge("Unknown");
  const recordsLink = (/** @type {any} */ { partition }) =>
    h("a", { href: topicUrl(topic, { partition }), title: "View this partition's records" }, partition);
  return [
    { title: "Partition", value: (row) => row.partition, cell: recordsLink },
    { title: "Replicas by node", cell: (row) => nodes.map((node) => replicaMarker(row, node)) },
    { title: "Health", value: (row) => health(row).rank, cell: healthBadge },
    { title: "Leader epoch", kind: "number", optional: true, value: (row) => row.leader_epoch },
    { title: "High watermark", kind: "number", value: (row) => row.high_watermark },
    { title: "Size", kind: "number", optional: true, value: (row) => row.bytes, cell: (row) => formatBytes(row.bytes) },
  ];
}

/**
 * @param {any} partition
 * @returns {{ rank: number, label: string, tone: import("../ui/components.js").Tone }}
 */
function health({ leader, isr, replicas }) {
  if (leader === null) return { rank: 0, label: "Offline", tone: "danger" };
  if (isr.length < replicas.length) return { rank: 1, label: "Under-replicated", tone: "warning" };
  return { rank: 2, label: "Healthy", tone: "success" };
}

/**
 * @param {any} partition
 * @param {number} node
 */
function replicaRole({ leader, isr, replicas }, node) {
  if (leader === node) return "leader";
  if (isr.includes(node)) return "in-sync";
  return replicas.includes(node) ? "out-of-sync" : "none";
}

/**
 * @param {any} partition
 * @param {number} node
 */
function replicaMarker(partition, node) {
  const role = replicaRole(partition, node);
  const title = `Node ${node}: ${ROLE_LABELS[role]}`;
  return h("span", { class: `replica replica-${role}`, role: "img", title, "data-node": node }, node);
}

function legend() {
  const items = Object.entries(ROLE_LABELS);
  return items.map(([role, label]) => h("small", null, h("span", { class: `replica replica-${role}` }), label));
}

/** @param {{ topic: string, total: number, from: number }} response */
function rangeSelect({ topic, total, from }) {
  const options = [];
  for (let first = 0; first < total; first += RANGE_SIZE) {
    options.push([String(first), `Partitions ${first}–${Math.min(first + RANGE_SIZE, total) - 1} of ${total}`]);
  }
  const onchange = (/** @type {Event} */ event) =>
    navigate(topicUrl(topic, { tab: "partitions", first: controlOf(event).value }));
  return select("first", options, String(from), { "aria-label": "Range of partitions", onchange });
}

/** @param {any} store */
function storeStats(store) {
  return stats(
    stat("Object store", STORE_USES[store.use]),
    stat("Size in store", formatBytes(store.store_bytes)),
    stat("Pending upload", store.upload_lag_bytes === null ? "unknown" : formatBytes(store.upload_lag_bytes)),
    stat("Upload lag", formatTimeLag(store.upload_lag_seconds)),
  );
}

/**
 * @param {string} title
 * @param {(store: any, partition: any) => string} format
 * @returns {import("../ui/table.js").Column}
 */
function storeColumn(title, format) {
  const cell = (/** @type {any} */ row) => (row.object_store ? format(row.object_store, row) : "unknown");
  return { title, kind: "number", optional: true, cell };
}

/**
 * Formats a half-open range as its first and last offset.
 * @param {number | bigint | null} start
 * @param {number | bigint | null} end
 */
function offsetRange(start, end) {
  if (start === null || end === null || start >= end) return "none";
  return `${formatNumber(start)} – ${formatNumber(BigInt(end) - 1n)}`;
}

/**
 * The parts of a group's view that only share groups have: deliveries, retries and dead letters.
 * @module
 */

import { h } from "../lib/dom.js";
import { formatCount, formatDuration, formatNumber } from "../lib/format.js";
import { deadLettersUrl } from "../lib/links.js";
import { callout, prose, section, stat, stats } from "../ui/components.js";
import { emptyState } from "../ui/states.js";
import { dataTable } from "../ui/table.js";

export const SHARE_PARTITION_COLUMNS = [
  shareColumn("In flight", "in_flight", formatNumber),
  shareColumn("Oldest", "in_flight_seconds", formatDuration),
  shareColumn("Retrying", "retrying", formatNumber),
  shareColumn("Next retry", "next_retry_seconds", formatDuration),
];

/** @param {any} share */
export function shareWarnings({ paused_seconds: pause, letters_due: pending }) {
  const paused = `Too many records failed, so delivery is paused for ${formatDuration(pause)}.`;
  const unwritten = `The dead-letter queue still lacks ${formatCount(pending, "failed record")}. Check the broker's log.`;
  return [pause !== null && callout("danger", paused), pending > 0 && callout("danger", unwritten)];
}

/** @param {any} response */
export function deliverySection({ group, share }) {
  const actions = Object.keys(share.dead_letter_topics).map((topic) =>
    h("a", { class: "button", href: deadLettersUrl(topic, group) }, `View ${topic}`),
  );
  return section(
    { title: "Delivery", id: "delivery", description: prose(describeQueue(share)), actions },
    stats(
      stat("In flight", formatNumber(share.in_flight)),
      stat("Oldest in flight", formatDuration(share.in_flight_seconds)),
      stat("Waiting to retry", formatNumber(share.retrying)),
      stat("Next retry in", formatDuration(share.next_retry_seconds)),
      stat("Dead letters", formatNumber(share.dead_letters), share.dead_letters > 0 ? "danger" : "neutral"),
    ),
  );
}

/** @param {{ attempts: Record<string, number> }} share */
export function attemptSection({ attempts }) {
  const rows = Object.entries(attempts).map(([count, records]) => ({ count: Number(count), records: Number(records) }));
  const total = rows.reduce((sum, row) => sum + row.records, 0);
  const bar = (/** @type {number} */ records) =>
    h("div", { class: "bar", style: { width: `${(records / total) * 100}%` } });
  const table = dataTable({
    label: "Delivery attempts",
    columns: [
      { title: "Attempts", class: "cell-fit", value: (row) => row.count, cell: (row) => formatCount(row.count, "attempt") },
      { title: "Records", class: "cell-fit", kind: "number", value: (row) => row.records },
      { title: "Proportion", cell: (row) => bar(row.records) },
    ],
    rows,
    empty: emptyState("No unfinished deliveries"),
  });
  return section({ title: "Unfinished records by delivery attempts", id: "attempts" }, table);
}

/** @param {any} share */
function describeQueue({ dead_letter_topic: topic, dead_letter_topic_unknown: error }) {
  if (error) return `Could not look up the dead-letter queue: ${error}`;
  if (topic !== null) return "Failed records go to a dead-letter topic.";
  return "The first failed record creates a dead-letter topic, unless the group has opted out.";
}

/**
 * @param {string} title
 * @param {string} key of a partition's `share` object
 * @param {(value: number) => string} format
 * @returns {import("../ui/table.js").Column}
 */
function shareColumn(title, key, format) {
  return { title, kind: "number", value: (row) => row.share[key], cell: (row) => format(row.share[key]) };
}

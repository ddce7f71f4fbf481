/**
 * Displays consumer lag in the same way in all views.
 * @module
 */

import { formatCount, formatDuration, formatOrUnknown } from "../lib/format.js";

/** @param {number | null} seconds */
export function formatTimeLag(seconds) {
  return seconds === null ? "unknown" : formatDuration(seconds);
}

/** @type {import("../ui/table.js").Column} */
export const LAG_COLUMN = {
  title: "Lag",
  hint: "Records that the group has not processed yet",
  kind: "number",
  sortKey: "lag",
  value: (row) => row.lag,
  cell: (row) => formatOrUnknown(row.lag),
};

/** @type {import("../ui/table.js").Column} */
export const TIME_LAG_COLUMN = {
  title: "Time lag",
  hint: "Age of the oldest unprocessed record",
  kind: "number",
  sortKey: "lag_seconds",
  value: (row) => row.lag_seconds,
  cell: (row) => (row.lag === null ? "–" : formatTimeLag(row.lag_seconds)),
};

/**
 * A group's total lag. Distinguishes a group without commits from one whose lag is unknown.
 * @param {{ lag: number | null, partitions: { committed_offset: number | null }[] }} group
 */
export function describeLag({ lag, partitions }) {
  if (partitions.every((partition) => partition.committed_offset === null)) return "No commits yet";
  return lag === null ? "unknown" : formatCount(lag, "record");
}

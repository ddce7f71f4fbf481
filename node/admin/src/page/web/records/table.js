/**
 * Renders the results of a query: the table, the summary of what was scanned, and the pager.
 * @module
 */

import { isJson } from "../json.js";
import { h } from "../lib/dom.js";
import { formatBytes, formatCount, formatNumber } from "../lib/format.js";
import { badge } from "../ui/components.js";
import { icon } from "../ui/icon.js";
import { emptyState, errorState, loadingState } from "../ui/states.js";
import { dataTable } from "../ui/table.js";
import { button } from "./controls.js";
import { keyPreview, valuePreview } from "./preview.js";
import { columnsOf, describeRange, hasFilters, isFirstPage, isSearch, orderOf, timeZoneOf } from "./query.js";
import { recordId } from "./record.js";
import { formatTimestamp } from "../lib/time-zone.js";

/** @typedef {import("./browser.js").RecordBrowser} RecordBrowser */
/** @typedef {import("./record.js").KafkaRecord} KafkaRecord */

/** @param {RecordBrowser} browser */
export function recordTable(browser) {
  const { query, results } = browser;
  if (results.records.length === 0) return placeholder(browser);
  const selected = results.records.find((record) => recordId(record) === query.record);
  // Only one row is a tab stop. The arrow keys reach the others.
  const tabStop = selected ?? results.records[0];
  return dataTable({
    label: "Records",
    columns: columns(query),
    rows: results.records,
    rowKey: recordId,
    rowProps: (record) => ({
      class: "record",
      tabindex: record === tabStop ? 0 : -1,
      "aria-current": record === selected && "true",
    }),
    onRowClick: (record) => browser.openPanel(recordId(record)),
    pageSize: Infinity,
  });
}

/**
 * @param {import("./query.js").Query} query
 * @returns {import("../ui/table.js").Column<KafkaRecord>[]}
 */
function columns(query) {
  const timeZone = timeZoneOf(query);
  const fieldColumns = columnsOf(query).map((path, index) => ({
    title: path,
    class: "column-field",
    cell: (/** @type {KafkaRecord} */ record) => fieldCell(path, record.columns?.[index]),
  }));
  return [
    {
      title: `Timestamp (${timeZone})`,
      class: "column-time",
      cell: (record) => formatTimestamp(record.timestamp, timeZone),
    },
    { title: "Partition", kind: "number", class: "column-partition", cell: (record) => record.partition },
    { title: "Offset", kind: "number", class: "column-offset", cell: (record) => formatNumber(record.offset) },
    { title: "Key", class: "column-key", cell: keyPreview },
    ...fieldColumns,
    { title: "Value", class: "column-value", cell: valuePreview },
    { title: "Size", kind: "number", class: "column-size", cell: (record) => formatBytes(record.size) },
  ];
}

/**
 * @param {string} path
 * @param {string | null | undefined} json
 */
function fieldCell(path, json) {
  const text = json?.startsWith('"') && isJson(json) ? JSON.parse(json) : json;
  return h("span", { class: "record-preview", "data-label": path, title: text }, text ?? "–");
}

/** @param {RecordBrowser} browser */
function placeholder(browser) {
  const { query, results } = browser;
  switch (results.state) {
    case "failed":
      return errorState(results.error, () => browser.load());
    case "loading":
    case "searching":
      return loadingState(isSearch(query) ? "Searching…" : "Loading records…");
    case "live":
      return emptyState("Waiting for records", "New records appear here as they are produced.");
    case "stopped":
    case "incomplete":
      return emptyState("No records so far", "Not all records were read.", button("Try again", () => browser.load()));
  }
  if (!isFirstPage(query)) return emptyState("No records at this position", "Go to another page, offset or time.");
  if (hasFilters(query)) {
    const clear = button("Clear filters", () => browser.toolbar.clearFilters());
    return emptyState("No matching records", "Check the filters, and the formats of key and value.", clear);
  }
  return emptyState("No records", "Produce a record, or choose Live to wait for one.");
}

/** @param {RecordBrowser} browser */
export function summary(browser) {
  const { query, results } = browser;
  const { state, records, search, live } = results;
  if (state === "failed") return [];
  if (live) {
    const skipped = live.skipped > 0 ? `, of which ${formatNumber(live.skipped)} arrived too fast to display` : "";
    const indicator = state === "live" ? badge("Live", "success") : badge("Paused");
    return [indicator, h("span", null, formatCount(live.received, "new record"), skipped)];
  }
  if (state === "stopped" && !search) return ["Stopped. Nothing was searched."];
  if (!isSearch(query)) {
    if (state === "loading") return [];
    const range = ` · ${formatCount(results.offsets, "offset")} in range`;
    return [h("span", null, h("b", null, formatCount(records.length, "record")), range)];
  }
  const isRunning = state === "loading" || state === "searching";
  return [
    isRunning && button("Stop", () => browser.stop(), { class: "small" }),
    isRunning && h("progress", { "aria-label": "Search progress", value: search?.fraction }),
    searchSummary(browser),
  ];
}

/** @param {RecordBrowser} browser */
function searchSummary({ query, results: { state, records, search } }) {
  if (!search) return null;
  const { hits, scanned, preceding, fraction } = search;
  let share = `${Math.floor(100 * fraction)}% of `;
  if (state === "complete") share = "";
  if (state === "incomplete") share = "only a part of ";
  const isPaged = records.length > 0 && records.length < hits;
  return h(
    "span",
    null,
    h("b", null, formatCount(hits, "hit")),
    ` in ${formatCount(scanned, "record")}: searched ${share}${describeRange(query)}.`,
    isPaged && ` Showing ${formatNumber(preceding + 1)}–${formatNumber(preceding + records.length)}.`,
    state === "stopped" && " Stopped. The rest was not searched.",
  );
}

/** @param {RecordBrowser} browser */
export function pager(browser) {
  const { query, results } = browser;
  const isAscending = orderOf(query) === "oldest_first";
  /** @type {(label: import("../lib/dom.js").Child[], page: typeof results.nextPage) => HTMLElement} */
  const pageButton = (label, page) =>
    // A disabled button would lose the keyboard focus while the page loads.
    button(label, () => page && browser.goToPage(page), { "aria-disabled": !page && "true" });
  return [
    pageButton([icon("refresh-cw"), "Newest"], query.live ? null : { order: query.from ? "newest_first" : "" }),
    pageButton([icon("chevron-left"), isAscending ? "Older" : "Newer"], results.previousPage),
    pageButton([isAscending ? "Newer" : "Older", icon("chevron-right")], results.nextPage),
  ];
}

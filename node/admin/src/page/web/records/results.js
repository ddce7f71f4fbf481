/**
 * Runs a query as a list, a search or a live view. All three report their progress in the same form.
 * @module
 */

import { parseExact } from "../json.js";
import { getJson, request, subscribe } from "../lib/api.js";
import { FIRST_PAGE, apiParams, isSearch, orderOf } from "./query.js";
import { recordId, storedBytes, storedText } from "./record.js";

/** @typedef {import("./query.js").Query} Query */
/** @typedef {import("./record.js").KafkaRecord} KafkaRecord */

/**
 * @typedef {object} Results
 * @property {"loading" | "searching" | "complete" | "incomplete" | "stopped" | "live" | "failed"} state
 * @property {KafkaRecord[]} records in the order of the table
 * @property {string[]} notes what the node has left out, and why
 * @property {number} [offsets] the size of the query's range
 * @property {{ scanned: number, hits: number, preceding: number, fraction: number }} [search]
 * @property {{ received: number, skipped: number }} [live]
 * @property {Partial<Query> | null} [previousPage]
 * @property {Partial<Query> | null} [nextPage]
 * @property {unknown} [error]
 */

/** @typedef {{ is_recreated: boolean, records: KafkaRecord[], skipped: number, notes: string[] }} LiveUpdate */
/** @typedef {(results: Results) => void} OnResults */

const LIVE_ROWS_MAX = 200;
const LIVE_NOTES_MAX = 5;
const KEY_SAMPLE_SIZE = 10;

/**
 * Reports results until the query ends or `signal` aborts it.
 * @param {Query} query
 * @param {AbortSignal} signal
 * @param {OnResults} onResults
 */
export async function runQuery(query, signal, onResults) {
  /** @type {OnResults} */
  const report = (results) => {
    if (!signal.aborted) onResults(results);
  };
  try {
    if (query.live) await follow(query, signal, report);
    else if (isSearch(query)) await search(query, signal, report);
    else report(await list(query, signal));
  } catch (error) {
    report({ state: "failed", records: [], notes: [], error });
  }
}

/**
 * Returns `long` or `int` if the newest keys are binary, have that size and have no schema, and otherwise `auto`.
 * @param {string} topic
 * @param {AbortSignal} signal
 */
export async function detectKeyFormat(topic, signal) {
  const params = { topic, count: KEY_SAMPLE_SIZE, value_format: "raw" };
  // The query that follows reports any error.
  const page = await getJson("records", params, { signal }).catch(() => null);
  const keyed = /** @type {KafkaRecord[]} */ (page?.records ?? []).filter((record) => record.key !== null);
  const hasSchema = keyed.some((record) => record.key_json !== undefined && !record.key_schema?.is_guess);
  if (hasSchema || keyed.every((record) => storedText(record, "key") !== undefined)) return "auto";
  const haveSize = (/** @type {number} */ size) => keyed.every((record) => storedBytes(record, "key").length === size);
  if (haveSize(8)) return "long";
  return haveSize(4) ? "int" : "auto";
}

/**
 * @param {Query} query
 * @param {AbortSignal} signal
 * @returns {Promise<Results & { end: string }>}
 */
async function list(query, signal) {
  const { at, before, jump } = query;
  const page = await getJson("records", { ...apiParams(query), at, before, jump }, { signal });
  const isAscending = orderOf(query) === "oldest_first";
  const hasReadForwards = at || jump || (!before && isAscending);
  const newerCursor = hasReadForwards ? page.next : page.reverse;
  const olderCursor = hasReadForwards ? page.reverse : page.previous;
  const newer = newerCursor && { at: newerCursor, order: orderOf(query) };
  const older = olderCursor && { before: olderCursor, order: orderOf(query) };
  return {
    state: "complete",
    records: isAscending ? page.records : page.records.reverse(),
    notes: page.notes,
    offsets: page.offsets,
    end: page.end,
    previousPage: isAscending ? older : newer,
    nextPage: isAscending ? newer : older,
  };
}

/**
 * Searches the entire range. The node finds the page before a hit by searching in the opposite order.
 * @param {Query} query
 * @param {AbortSignal} signal
 * @param {OnResults} report
 */
async function search(query, signal, report) {
  const params = { ...apiParams(query), after: query.before_hit || query.after_hit };
  if (query.before_hit) params.order = params.order === "oldest_first" ? "newest_first" : "oldest_first";
  const response = await request("search", params, { signal });
  /** @type {Results} */
  let results = { state: "searching", records: [], notes: [] };
  for await (const update of jsonLines(response)) {
    results = applySearchUpdate(query, results, update);
    report(results);
  }
  if (results.state === "searching") {
    const note = "The connection to the node was lost. The rest was not searched.";
    report({ ...results, state: "incomplete", notes: [...results.notes, note] });
  }
}

/**
 * @param {Query} query
 * @param {Results} results
 * @param {any} update a line of `api/search`, which contains only the new records and notes
 * @returns {Results}
 */
function applySearchUpdate(query, results, update) {
  const known = new Map([...results.records, ...update.records].map((record) => [recordId(record), record]));
  const records = update.shown.map((/** @type {number[]} */ position) => known.get(position.join(":")));
  if (query.before_hit) records.reverse();
  const preceding = query.before_hit ? update.hits - update.preceding - records.length : update.preceding;
  const fraction = Number(update.offsets_done) / Math.max(Number(update.offsets), 1);
  const sortKey = (/** @type {KafkaRecord} */ record) => `${record.timestamp}:${recordId(record)}`;
  const hasRecords = records.length > 0;
  return {
    state: update.state,
    records,
    notes: [...results.notes, ...update.notes],
    search: { scanned: update.read, hits: update.hits, preceding, fraction },
    previousPage: hasRecords && preceding > 0 ? { before_hit: sortKey(records[0]) } : null,
    nextPage: hasRecords && preceding + records.length < update.hits ? { after_hit: sortKey(records.at(-1)) } : null,
  };
}

/**
 * Yields the lines of a response as they arrive, until it ends or its connection fails.
 * @param {Response} response
 */
async function* jsonLines(response) {
  const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  let partialLine = "";
  for (;;) {
    const chunk = await reader.read().catch(() => null);
    if (!chunk || chunk.done) return;
    const lines = (partialLine + chunk.value).split("\n");
    partialLine = lines.pop() ?? "";
    yield* lines.map(parseExact);
  }
}

/**
 * Lists the newest records, and then follows the topic from exactly where that list ends.
 * @param {Query} query
 * @param {AbortSignal} signal
 * @param {OnResults} report
 */
async function follow(query, signal, report) {
  const page = await list({ ...query, ...FIRST_PAGE, order: "newest_first" }, signal);
  signal.throwIfAborted();
  let { records, notes } = page;
  const live = { received: 0, skipped: 0 };
  const onUpdate = (/** @type {LiveUpdate} */ update) => {
    live.received += update.records.length + update.skipped;
    live.skipped += update.skipped;
    // The rows of a deleted topic would open its successor's records.
    if (update.is_recreated) records = [];
    // A truncated log repeats its offsets.
    const added = new Set(update.records.map(recordId));
    const retained = records.filter((record) => !added.has(recordId(record)));
    records = [...update.records].reverse().concat(retained).slice(0, LIVE_ROWS_MAX);
    notes = [...notes.filter((note) => !update.notes.includes(note)), ...update.notes].slice(-LIVE_NOTES_MAX);
    report({ state: "live", records, notes, live });
  };
  const onError = (/** @type {Error} */ error) => {
    report({ state: "live", records, notes: [...notes, `No new records can be read. ${error.message}`], live });
  };
  report({ state: "live", records, notes, live });
  signal.addEventListener("abort", subscribe("records", { ...apiParams(query), at: page.end }, onUpdate, onError));
}

/**
 * The state of the record browser. The URL, the API requests and the `consume` command all derive from one query.
 * @module
 */

import { topicUrl } from "../lib/links.js";
import { commandOn } from "../ui/command.js";
import { loadPreferences } from "./preferences.js";
import { browserTimeZone, isTimeZone, selectedTimeZone, toUtcPosition } from "../lib/time-zone.js";

export const PAGE_SIZE = 100;

/** The parameters that select records. An empty string means that a parameter is absent. */
export const NO_FILTERS = {
  text: "",
  where: "",
  key: "",
  key_hex: "",
  header: "",
  partition: "",
  from: "",
  until: "",
  committed: "",
};
/** The position of the page: a list has `at`, `before` or `jump`, and a search has `after_hit` or `before_hit`. */
export const FIRST_PAGE = { at: "", before: "", jump: "", after_hit: "", before_hit: "" };
const DISPLAY = { key_format: "", value_format: "auto", avro_json: "", columns: "", tz: "", order: "" };
const DEFAULTS = { ...NO_FILTERS, ...FIRST_PAGE, ...DISPLAY, live: "", record: "" };

/** @typedef {typeof DEFAULTS & { topic: string }} Query */

/** @type {[keyof Query, string][]} */
const CONSUME_FLAGS = [
  ["partition", "--partition"],
  ["from", "--from"],
  ["until", "--until"],
  ["key", "--key-contains"],
  ["key_hex", "--key-hex"],
  ["header", "--header-contains"],
  ["text", "--contains"],
  ["where", "--where"],
];
const LAST_N = /^-[\d,_]+$/;

/**
 * Reads the query from a URL, whose parameters override the user's preferences.
 * @param {string} topic
 * @param {URLSearchParams} params
 * @returns {Query}
 */
export function parseQuery(topic, params) {
  const known = [...params].filter(([name]) => Object.hasOwn(DEFAULTS, name));
  const query = { ...DEFAULTS, ...loadPreferences(topic), tz: selectedTimeZone(), ...Object.fromEntries(known), topic };
  if (!isTimeZone(query.tz)) query.tz = "";
  for (const name of /** @type {const} */ (["from", "until", "jump"])) {
    query[name] = toUtcPosition(query[name], timeZoneOf(query));
  }
  return query;
}

/** @param {Query} query */
export function queryUrl({ topic, ...params }) {
  return topicUrl(topic, Object.fromEntries(Object.entries(params).filter(([, value]) => value !== "")));
}

/**
 * Returns the link to a record, which lists its partition from that offset on.
 * @param {Query} query
 * @param {string} id
 */
export function recordUrl(query, id) {
  const [partition, jump] = id.split(":");
  return queryUrl({ ...query, ...NO_FILTERS, ...FIRST_PAGE, live: "", order: "oldest_first", partition, jump, record: id });
}

/** @param {Query} query */
export function timeZoneOf(query) {
  return query.tz || browserTimeZone();
}

/**
 * A user who sets a start wants the records next to it, unless the query names an order.
 * @param {Query} query
 */
export function orderOf({ order, from, jump }) {
  return order || (jump || (from && !LAST_N.test(from)) ? "oldest_first" : "newest_first");
}

/** @param {Query} query */
export function columnsOf(query) {
  return query.columns.split(",").map((path) => path.trim()).filter(Boolean);
}

/** @param {Query} query */
export function codecOf({ key_format, value_format, avro_json }) {
  return { key_format, value_format, avro_json };
}

/**
 * Whether the query filters by content, so that the node must scan the entire range.
 * @param {Query} query
 */
export function isSearch({ text, where, key, key_hex, header }) {
  return Boolean(text || where || key || key_hex || header);
}

/**
 * Returns the query's values for the parameters in `group`.
 * @param {Query} query
 * @param {Partial<Query>} group
 */
function pick(query, group) {
  return Object.fromEntries(Object.entries(query).filter(([name]) => name in group));
}

/** @param {Query} query */
export function hasFilters(query) {
  return Object.values(pick(query, NO_FILTERS)).some(Boolean);
}

/** @param {Query} query */
export function isFirstPage(query) {
  return !Object.values(pick(query, FIRST_PAGE)).some(Boolean);
}

/**
 * Returns the parameters that the list, the search, the live view and the export share.
 * @param {Query} query
 */
export function apiParams(query) {
  const { topic, columns } = query;
  return { topic, ...pick(query, NO_FILTERS), ...codecOf(query), columns, order: orderOf(query), count: PAGE_SIZE };
}

/** @param {Query} query */
export function describeRange({ partition, from, until }) {
  if (!partition && !from && !until) return "the whole topic";
  const parts = [partition ? `partition ${partition}` : "the topic", from && `from ${from}`, until && `until ${until}`];
  return parts.filter(Boolean).join(" ");
}

/**
 * Renders the command that reads the same records.
 * @param {Query} query
 */
export function consumeCommand(query) {
  const range = { ...query, from: query.jump || query.from };
  const flags = CONSUME_FLAGS.flatMap(([name, flag]) => (range[name] ? [flag, range[name]] : []));
  for (const [name, format] of Object.entries(codecOf(query))) {
    if (format && format !== "auto") flags.push(`--${name.replace("_", "-")}`, format);
  }
  if (!query.committed) flags.push("--isolation-level", "read_uncommitted");
  const isTime = (/** @type {string} */ position) => /\d|^now$/.test(position) && !/^[+-]?[\d,_]+$/.test(position);
  if (query.live) flags.push("--follow");
  else if (!range.from && !isSearch(query) && orderOf(query) === "newest_first") flags.push("--tail", `${PAGE_SIZE}`);
  else if ([range.from, range.until].some(isTime) && !LAST_N.test(range.from)) flags.push("--by-timestamp");
  return commandOn("consume", [query.topic], [...flags, "--format", "%D %p@%o %k=%v\\n"]);
}

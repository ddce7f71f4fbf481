/**
 * What several views are made of.
 * @module
 */

import { h } from "./dom.js";
import { counted, duration } from "./format.js";

/**
 * A text in which what stands between backticks is set as code.
 * @param {string} text
 */
export function prose(text) {
  return text.split(/`([^`]+)`/).map((part, at) => (at % 2 === 1 ? h("code", null, part) : part));
}

/** @param {unknown} error */
export function problem(error) {
  return h("p", { class: "problem" }, prose((error instanceof Error ? error.message : String(error)).trim()));
}

/**
 * Says that a node cannot know how things are, and since when.
 * @param {{ stale_seconds?: number | null }} look
 */
export function staleness({ stale_seconds: seconds }) {
  const since = seconds === null || seconds === undefined ? null : duration(Math.floor(seconds));
  return since && h("p", { class: "problem stale", role: "alert" }, `This node has heard from no controller for ${since}. Who leads and who is in sync is not known since then.`);
}

/**
 * How far a group is behind, in a sentence.
 * @param {{ lag: number | null, lag_seconds: number | null, partitions?: { committed_offset: number | null }[] }} group
 */
export function behind({ lag, lag_seconds: seconds, partitions }) {
  if (partitions?.every((partition) => partition.committed_offset === null)) return "It has committed nothing yet";
  if (lag === null) return "Its lag is unknown";
  const records = `${counted(lag, "record")} behind`;
  return seconds === null ? records : `${duration(seconds)} and ${records}`;
}

/**
 * @param {string} name
 * @param {import("./dom.js").Child | import("./dom.js").Child[]} value
 * @param {string} [kind] `good`, `bad`, or `warn` for what is not known
 */
export function figure(name, value, kind = "") {
  return h("div", { class: `figure ${kind}` }, h("span", null, name), h("b", null, value));
}

/**
 * @param {string[]} headings those with a # are figures
 * @param {(string | number | Node | null)[][]} rows
 */
export function table(headings, rows) {
  const isNumber = headings.map((heading) => heading.startsWith("#"));
  const cell = (/** @type {string | number | Node | null} */ text, /** @type {number} */ at) => h("td", { class: isNumber[at] ? "number" : null }, text);
  return h(
    "div",
    { class: "wide" },
    h(
      "table",
      null,
      h("thead", null, h("tr", null, headings.map((text, at) => h("th", { scope: "col", class: isNumber[at] ? "number" : null }, text.replace("#", ""))))),
      h("tbody", null, rows.map((row) => h("tr", null, row.map(cell)))),
    ),
  );
}

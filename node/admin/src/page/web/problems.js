/**
 * The Overview's list of problems. The node finds and ranks them.
 * @module
 */

import { escapeInvisible, h } from "./lib/dom.js";
import { formatCount } from "./lib/format.js";
import { groupUrl, topicUrl } from "./lib/links.js";
import { badge, prose } from "./ui/components.js";
import { icon } from "./ui/icon.js";

/**
 * @typedef {object} Problem
 * @property {keyof typeof SEVERITIES} severity
 * @property {string} kind
 * @property {string} title
 * @property {number} count the number of problems that this entry represents
 * @property {string[]} details
 * @property {string | null} remedy
 * @property {{ view: string, name?: string | number }} link
 */

const SEVERITIES = /** @type {const} */ ({
  critical: { label: "Critical", tone: "danger" },
  warning: { label: "Warning", tone: "warning" },
  unknown: { label: "Unknown", tone: "neutral" },
  info: { label: "Note", tone: "info" },
});

/** @type {Record<string, (name: string) => string>} */
const URLS = {
  topic: (name) => topicUrl(name, { tab: "partitions" }),
  topics: () => "#/topics?sort=trouble&internal=true",
  group: groupUrl,
  groups: () => "#/groups?sort=lag",
  mirrors: () => "#/mirrors",
};

/** @param {Problem[]} problems worst first */
export function problemList(problems) {
  const pending = problems.filter(({ kind }) => kind === "check_pending");
  const listed = problems.filter((problem) => !pending.includes(problem));
  const { tone, symbol, title } = verdict(problems);
  const note =
    tone === "success"
      ? "Nodes, partitions, consumer lag, disks, backups, mirrors and certificates were checked."
      : pending.map((check) => `${check.title}…`).join(" ");
  return h(
    "section",
    { id: "problems", class: `problems verdict-${tone}`, "aria-label": "Problems" },
    h("header", null, h("h2", { "aria-live": "polite" }, icon(symbol), title), note && h("p", { class: "muted" }, note)),
    listed.length > 0 && h("ol", null, listed.map(problemItem)),
  );
}

/**
 * Summarises the list. The verdict is green only if every check has run.
 * @param {Problem[]} problems
 */
function verdict(problems) {
  const count = (/** @type {string} */ severity) =>
    problems.filter((problem) => problem.severity === severity).reduce((sum, problem) => sum + problem.count, 0);
  const total = count("critical") + count("warning");
  const title = `${formatCount(total, "problem")} ${total === 1 ? "needs" : "need"} attention`;
  if (count("critical") > 0) return /** @type {const} */ ({ tone: "danger", symbol: "circle-alert", title });
  if (total > 0) return /** @type {const} */ ({ tone: "warning", symbol: "triangle-alert", title });
  if (count("unknown") > 0) return /** @type {const} */ ({ tone: "neutral", symbol: "info", title: "No known problems" });
  return /** @type {const} */ ({ tone: "success", symbol: "circle-check", title: "No problems" });
}

/** @param {Problem} problem */
function problemItem({ severity, kind, title, details, remedy, link }) {
  const { label, tone } = SEVERITIES[severity];
  return h(
    "li",
    { "data-kind": kind },
    badge(label, tone),
    h(
      "div",
      { class: "problem-text" },
      h("h3", null, escapeInvisible(title)),
      h("p", { class: "muted" }, details.length === 1 && [sentence(details[0]), " "], remedy && prose(remedy)),
      details.length > 1 &&
        h("details", null, h("summary", null, "Details"), details.map((text) => h("p", null, sentence(text)))),
    ),
    kind !== "check_forbidden" && causeLink(link),
  );
}

/** @param {Problem["link"]} link */
function causeLink({ view, name }) {
  const content = [`View ${view}`, icon("chevron-right")];
  if (view in URLS) return h("a", { href: URLS[view](String(name)) }, content);
  // Nodes have no view of their own, so their links lead to the table below.
  const onclick = (/** @type {Event} */ event) => {
    event.preventDefault();
    const row = document.querySelector(view === "node" ? `#nodes [data-key="${name}"]` : "#nodes tbody tr");
    (row ?? document.querySelector("#nodes"))?.scrollIntoView({ block: "center" });
    if (row instanceof HTMLElement) row.focus();
  };
  return h("a", { href: "#/", onclick }, content);
}

/**
 * Formats a message that the node shares with the command line as a sentence.
 * @param {string} text
 */
export function sentence(text) {
  return prose(`${text.charAt(0).toUpperCase()}${text.slice(1)}${text.endsWith(".") ? "" : "."}`);
}

/**
 * One version of a subject, and its comparison with another version.
 * @module
 */

import { subjectActions } from "../actions/schema.js";
import { getJson } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { formatCount } from "../lib/format.js";
import { navigate, subjectUrl, topicUrl } from "../lib/links.js";
import { commandOn } from "../ui/command.js";
import { callout, chips, copyButton, definitionList, pageHeader, prose, section, stat, stats } from "../ui/components.js";
import { controlOf, field, select } from "../ui/form.js";
import { errorCallout, renderAsync } from "../ui/states.js";

/** @typedef {{ sign: string, text: string }} DiffLine */
/** @typedef {import("../ui/components.js").Tone} Tone */

/** The number of unchanged lines that stay visible before and after a change. */
const CONTEXT_LINES = 4;
/** @type {Record<string, "ins" | "del" | undefined>} */
const DIFF_TAGS = { "+": "ins", "-": "del" };

/** @type {import("../shell/routes.js").OpenView} */
export function openSubject(container, name, params) {
  const topic = name.match(/^([\w.-]+)-(?:key|value)$/)?.[1];
  const topicButton = topic && h("a", { class: "button", href: topicUrl(topic) }, "View topic");
  const actions = h("div", { class: "actions" }, topicButton);
  const content = h("div", { class: "stack" });
  container.append(pageHeader({ title: name, parent: { label: "Schemas", href: "#/schemas" }, actions }), content);
  const query = { name, version: params.get("version") ?? "", earlier: params.get("earlier") ?? "" };
  renderAsync(content, () => getJson("subject", query), (schema) => {
    actions.append(...subjectActions(schema));
    return versionDetails(schema);
  });
}

/** @param {any} schema */
function versionDetails(schema) {
  const { subject, version, comparison } = schema;
  const facts = definitionList([
    ["Type", schema.type],
    ["Schema ID", [schema.id, schema.guid && h("span", { class: "muted" }, ` · GUID ${schema.guid}`)]],
    ["Compatibility", schema.level],
    schema.references.length > 0 && ["References", referenceLinks(schema)],
  ]);
  const selectors = h(
    "div",
    { class: "toolbar" },
    field("Version", versionSelect(schema, version, (selected) => subjectUrl(subject, selected))),
    field("Compare with", versionSelect(schema, comparison?.earlier, (selected) => subjectUrl(subject, version, selected))),
  );
  return [
    h("div", { class: "card subject-summary" }, facts, selectors),
    schema.unparsed && errorCallout(schema.unparsed),
    comparison && comparisonSection(schema),
    section(
      { title: `Version ${version}`, actions: copyButton("Copy schema", () => schema.pretty) },
      h("pre", { class: "code-block", id: "schema" }, schema.pretty),
    ),
    commandOn("schema show", [subject, String(version)], comparison ? ["--diff", String(comparison.earlier)] : []),
  ];
}

/**
 * @param {{ versions: number[], deleted_versions: number[] }} schema
 * @param {number | undefined} selected
 * @param {(version: string) => string} urlOf
 */
function versionSelect({ versions, deleted_versions: deleted }, selected, urlOf) {
  const newestFirst = [...versions, ...deleted].sort((left, right) => right - left);
  const options = newestFirst.map((version) => [`${version}`, version + (deleted.includes(version) ? " (deleted)" : "")]);
  if (selected === undefined) options.unshift(["", "None"]);
  const onchange = (/** @type {Event} */ event) => navigate(urlOf(controlOf(event).value));
  return select("version", options, String(selected), { onchange });
}

/** @param {{ subject: string, references: any[] }} schema */
function referenceLinks(schema) {
  // A reference without a context belongs to the context of the referring subject.
  const context = schema.subject.match(/^:\.[^:]*:/)?.[0] ?? "";
  const links = schema.references.map(({ name, subject, version }) => {
    const href = subjectUrl(subject.startsWith(":.") ? subject : context + subject, version);
    return h("a", { class: "chip", href, title: `${subject} version ${version}` }, name);
  });
  return chips(links);
}

/** @param {any} schema */
function comparisonSection({ version, level, comparison: { earlier, lines, backward, forward, warnings } }) {
  // An incompatibility is an error only in a direction that the subject's level requires.
  const failureTone = (/** @type {string} */ direction) =>
    level.startsWith(direction.toUpperCase()) || level.startsWith("FULL") ? "danger" : "neutral";
  const directions = [
    { name: "Backward", errors: backward, detail: `Version ${version} reading records of version ${earlier}` },
    { name: "Forward", errors: forward, detail: `Version ${earlier} reading records of version ${version}` },
  ];
  const verdicts = directions.map(({ name, errors, detail }) =>
    stat(`${name} compatible`, errors.length > 0 ? "No" : "Yes", errors.length > 0 ? failureTone(name) : "success", detail),
  );
  const warningTone = warnings.length > 0 ? "warning" : "success";
  return section(
    { title: `Changes from version ${earlier}`, id: "comparison" },
    stats(verdicts, stat("Warnings", warnings.length, warningTone, "Changes that can corrupt data")),
    findings("Warning", "warning", warnings),
    directions.map(({ name, errors }) => findings(name, failureTone(name), errors)),
    diff(lines),
  );
}

/**
 * @param {string} label
 * @param {Tone} tone
 * @param {{ text: string }[]} items
 */
function findings(label, tone, items) {
  return items.map(({ text }) => callout(tone, h("strong", null, `${label}: `), prose(text)));
}

/** @param {DiffLine[]} lines */
function diff(lines) {
  const parts = [];
  // Each iteration renders a run of unchanged lines and the changed line that follows it.
  for (let start = 0; start < lines.length; ) {
    let end = start;
    while (end < lines.length && lines[end].sign === " ") end += 1;
    const collapseStart = start === 0 ? 0 : start + CONTEXT_LINES;
    const collapseEnd = end === lines.length ? end : end - CONTEXT_LINES;
    if (collapseEnd - collapseStart > CONTEXT_LINES) {
      parts.push(lines.slice(start, collapseStart).map(diffLine), collapsedLines(lines.slice(collapseStart, collapseEnd)));
      start = collapseEnd;
    }
    parts.push(lines.slice(start, end + 1).map(diffLine));
    start = end + 1;
  }
  return h("div", { class: "code-block diff" }, parts);
}

/** @param {DiffLine} line */
function diffLine({ sign, text }) {
  return h(DIFF_TAGS[sign] ?? "span", null, `${sign} ${text}`);
}

/** @param {DiffLine[]} lines */
function collapsedLines(lines) {
  const onclick = (/** @type {Event} */ event) => controlOf(event).replaceWith(h("div", null, lines.map(diffLine)));
  return h("button", { type: "button", class: "small", onclick }, `Show ${formatCount(lines.length, "unchanged line")}`);
}

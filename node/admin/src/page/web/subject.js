/**
 * One version of a subject, and what has changed since another. Names and docs in a schema are shown as text.
 * @module
 */

import { command } from "./command.js";
import { h, show } from "./dom.js";
import { counted } from "./format.js";
import { ask } from "./live.js";
import { figure, problem } from "./parts.js";
import { subjectActions } from "./schema-actions.js";
import { subjectAddress } from "./schemas.js";

/** So many unchanged lines stand before and behind a change. */
const CONTEXT_LINES = 6;
const SIGNS = /** @type {Record<string, "ins" | "del" | undefined>} */ ({ "+": "ins", "-": "del" });

/** @typedef {{ sign: string, text: string }} Line */

/** @param {Line} line */
function line({ sign, text }) {
  return h(SIGNS[sign] ?? "span", null, `${sign} ${text}`);
}

/**
 * The lines of both texts. Long stretches without a change are folded.
 * @param {Line[]} lines
 */
function differences(lines) {
  /** @type {HTMLElement[][]} */
  const parts = [];
  for (let at = 0; at < lines.length; ) {
    let end = at;
    while (end < lines.length && lines[end].sign === " ") end += 1;
    const [first, last] = [at === 0 ? 0 : at + CONTEXT_LINES, end === lines.length ? end : end - CONTEXT_LINES];
    if (last - first > 2 * CONTEXT_LINES) {
      const unfold = () => more.replaceWith(h("div", null, lines.slice(first, last).map(line)));
      const more = h("button", { type: "button", onclick: unfold }, counted(last - first, "unchanged line"));
      parts.push(lines.slice(at, first).map(line), [more], lines.slice(last, end + 1).map(line));
    } else {
      parts.push(lines.slice(at, end + 1).map(line));
    }
    at = end + 1;
  }
  return h("div", { class: "schema", id: "differences" }, parts.flat());
}

/**
 * @param {string} tag
 * @param {string} kind
 * @param {{ text: string }[]} remarks
 */
function remarks(tag, kind, remarks) {
  return remarks.map(({ text }) => h("li", null, h("span", { class: `tag ${kind}` }, tag), " ", text));
}

/** @param {any} detail */
function comparison({ version, level, comparison: { earlier, lines, backward, forward, warnings } }) {
  // What the subject's level does not demand is no mistake.
  const kind = (/** @type {string} */ direction) => (level.startsWith(direction) || level.startsWith("FULL") ? "bad" : "");
  const verdict = (/** @type {string} */ direction, /** @type {string} */ question, /** @type {unknown[]} */ problems) =>
    figure(`${direction}: ${question}`, problems.length === 0 ? "yes" : "no", problems.length === 0 ? "good" : kind(direction));
  return [
    h(
      "section",
      { class: "figures", id: "verdict" },
      verdict("BACKWARD", `${version} reads records of ${earlier}`, backward),
      verdict("FORWARD", `${earlier} reads records of ${version}`, forward),
      figure("Changes that spoil data", warnings.length, warnings.length === 0 ? "good" : "warn"),
    ),
    h("ul", { class: "plain remarks" }, remarks("warning", "warn", warnings), remarks("BACKWARD", kind("BACKWARD"), backward), remarks("FORWARD", kind("FORWARD"), forward)),
    differences(lines),
  ];
}

/**
 * @param {any} detail
 * @param {string} label
 * @param {number | undefined} chosen
 * @param {(version: string) => string} address
 */
function choice(detail, label, chosen, address) {
  const all = [...detail.versions, ...detail.deleted_versions].sort((one, other) => other - one);
  const deleted = new Set(detail.deleted_versions);
  const options = all.map((version) => h("option", { value: version, selected: version === chosen }, `${version}${deleted.has(version) ? " (deleted)" : ""}`));
  const select = h("select", { onchange: () => (location.hash = address(select.value)) }, chosen === undefined && h("option", { selected: true, disabled: true }, "none"), options);
  return h("label", null, h("span", null, label), select);
}

/** @param {any} detail */
function render(detail) {
  const { subject, version } = detail;
  const context = subject.match(/^:\.[^:]*:/)?.[0] ?? "";
  const uses = detail.references.map((/** @type {any} */ used) => {
    const address = subjectAddress(used.subject.startsWith(":.") ? used.subject : context + used.subject, used.version);
    return h("a", { class: "chip", href: address, title: `${used.subject} version ${used.version}` }, used.name);
  });
  const earlier = detail.comparison?.earlier;
  const text = h("pre", { class: "schema", id: "schema" }, detail.pretty);
  return [
    h(
      "form",
      { class: "tools" },
      choice(detail, "Version", version, (chosen) => subjectAddress(subject, Number(chosen))),
      choice(detail, "Compared with", earlier, (chosen) => `${subjectAddress(subject, version)}&earlier=${chosen}`),
      h("span", { class: "facts" }, `${detail.type} · id ${detail.id} · level ${detail.level}`, detail.guid && h("span", { class: "quiet narrow" }, ` · GUID ${detail.guid}`)),
    ),
    uses.length > 0 && h("p", { class: "chips" }, h("span", { class: "quiet" }, "It uses"), uses),
    detail.unparsed && problem(detail.unparsed),
    ...(earlier === undefined ? [text] : [...comparison(detail), h("details", { class: "raw" }, h("summary", { class: "quiet" }, `Version ${version} alone`), text)]),
    command("schema", "show", subject, String(version), ...(earlier === undefined ? [] : ["--diff", String(earlier)])),
  ];
}

/** @type {import("./main.js").Open} */
export function openSubject(main, name, params) {
  const content = h("div");
  const topic = name.match(/^([\w.-]+)-(?:key|value)$/)?.[1];
  const tools = h("div", { class: "tools" }, h("h1", null, name), topic ? h("a", { class: "button", href: `#/topic/${topic}` }, "Topic") : "");
  main.append(tools, content);
  const asked = { name, version: params.get("version") ?? undefined, earlier: params.get("earlier") ?? undefined };
  ask("subject", asked).then(
    (detail) => {
      show(content, render(detail));
      tools.append(subjectActions(detail));
    },
    (error) => show(content, problem(error)),
  );
  return () => {};
}

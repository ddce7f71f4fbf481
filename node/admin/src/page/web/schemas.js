/**
 * The subjects of the schema registry.
 * @module
 */

import { about, command } from "./command.js";
import { h, show } from "./dom.js";
import { counted, number } from "./format.js";
import { List } from "./list.js";
import { ask } from "./live.js";
import { problem, table } from "./parts.js";
import { subjectListActions } from "./schema-actions.js";

const ROW_HEIGHT = 36;

/**
 * The address of a subject's view.
 * @param {string} subject
 * @param {number} [version]
 */
export function subjectAddress(subject, version) {
  return `#/subject/${encodeURIComponent(subject)}${version === undefined ? "" : `?version=${version}`}`;
}

/**
 * What a record calls its schema.
 * @param {{ id?: number, guid?: string }} schema
 */
export function schemaName({ id, guid }) {
  return id === undefined ? `GUID ${guid}` : `id ${id}`;
}

/** @param {any} subject */
function row(subject) {
  return h(
    "div",
    { class: "row subjects", role: "row" },
    h("span", { role: "cell" }, h("a", { href: subjectAddress(subject.subject) }, subject.subject)),
    h("span", { role: "cell" }, h("span", { class: "tag" }, subject.type)),
    h("span", { role: "cell", class: "number" }, number(subject.versions)),
    h("span", { role: "cell", class: "number narrow" }, subject.id),
    h("span", { role: "cell", class: "narrow" }, subject.level),
  );
}

/** @type {import("./main.js").Open} */
export function openSchemas(main) {
  let asked = 0;
  const notice = h("div");
  const total = h("span", { class: "quiet" });
  const list = new List(ROW_HEIGHT, async (from, count) => {
    const turn = ++asked;
    try {
      const look = await ask("subjects", { from, count, find: find.value });
      // A later question may have been answered first.
      if (turn !== asked) return;
      list.fill(look.total, look.from, look.subjects.map(row));
      show(total, counted(look.total, "subject"), about.schema_registry && ` at ${about.schema_registry}`);
      const isEmpty = look.total === 0 && find.value === "";
      show(notice, isEmpty && h("p", { class: "quiet" }, "Serializers register schemas by themselves. So does ", h("code", null, "highwater schema register SUBJECT FILE"), "."));
    } catch (error) {
      if (turn === asked) show(notice, problem(error));
    }
  });
  const again = () => {
    list.element.scrollTop = 0;
    list.begin();
  };
  const find = h("input", { type: "search", placeholder: "Part of the name", "aria-label": "Part of the name", oninput: again });
  const heading = (/** @type {string} */ text, /** @type {string | null} */ kind) => h("span", { role: "columnheader", class: kind }, text);
  main.append(
    h("div", { class: "tools" }, h("h1", null, "Schemas"), find, total, subjectListActions()),
    notice,
    h(
      "div",
      { class: "sheet", role: "table" },
      h("div", { class: "row subjects heading", role: "row" }, heading("Subject", null), heading("Type", null), heading("Versions", "number"), heading("Latest id", "number narrow"), heading("Level", "narrow")),
      list.element,
    ),
    command("schema", "list"),
  );
  list.begin();
  return () => {};
}

/** @param {any} carried */
function carriedRow(carried) {
  const versions = carried.versions.map((/** @type {any} */ { subject, version }) => h("a", { class: "chip", href: subjectAddress(subject, version) }, `${subject} version ${version}`));
  const trouble = carried.undecoded > 0 && h("span", { class: "problem" }, `${number(carried.undecoded)} not decoded: ${carried.reason}`);
  return [carried.part, number(carried.records), [carried.schema.type, schemaName(carried.schema), carried.schema.is_guess && "a guess"].filter(Boolean).join(", "), h("span", { class: "chips" }, versions, trouble)];
}

/**
 * Which versions the newest records of a topic carry. It stays empty if they name no schema.
 * @param {string} topic
 */
export function carriedBy(topic) {
  const section = h("section", { id: "carried" });
  const fill = (/** @type {any} */ { records, carried, others }) => {
    if (carried.length === 0) return;
    const rest = others > 0 && h("p", { class: "quiet" }, `They name ${counted(others, "more schema")}.`);
    show(section, h("h2", null, `Schemas of the newest ${counted(records, "record")}`), table(["Part", "#Records", "Schema", "Registered as"], carried.map(carriedRow)), rest);
  };
  ask("carried", { name: topic }).then(fill, (error) => show(section, h("p", { class: "quiet" }, `Which schemas its records carry is unknown: ${error.message}`)));
  return section;
}

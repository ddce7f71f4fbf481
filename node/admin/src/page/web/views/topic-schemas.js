/**
 * The schemas that the newest records of a topic use.
 * @module
 */

import { getJson } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { formatCount, formatNumber } from "../lib/format.js";
import { subjectUrl } from "../lib/links.js";
import { chips } from "../ui/components.js";
import { emptyState, renderAsync } from "../ui/states.js";
import { dataTable } from "../ui/table.js";

/** @type {import("../ui/table.js").Column[]} */
const COLUMNS = [
  { title: "Part", value: (usage) => usage.part },
  { title: "Records", kind: "number", class: "cell-fit", value: (usage) => usage.records },
  { title: "Schema", value: (usage) => describeSchema(usage.schema) },
  { title: "Registered as", kind: "text", cell: registrations },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openTopicSchemas(container, name) {
  renderAsync(container, () => getJson("carried", { name }), usageTable);
}

/** @param {any} response */
function usageTable({ records, carried: rows, others }) {
  const omitted = others > 0 && ` They use ${formatCount(others, "more schema")}.`;
  return dataTable({
    id: "topic-schemas",
    label: "Schemas in use",
    columns: COLUMNS,
    rows,
    footer: [`Based on the newest ${formatCount(records, "record")}.`, omitted],
    empty: emptyState("No schemas in use", "The newest records do not refer to a schema in the registry."),
  });
}

/** @param {any} schema */
function describeSchema({ type, id, guid, is_guess: isGuess }) {
  return [type, id === undefined ? `GUID ${guid}` : `ID ${id}`, isGuess && "guessed"].filter(Boolean).join(", ");
}

/** @param {{ versions: any[], undecoded: number, reason: string }} usage */
function registrations({ versions, undecoded, reason }) {
  const links = versions.map(({ subject, version }) =>
    h("a", { class: "chip", href: subjectUrl(subject, version) }, `${subject} version ${version}`),
  );
  const failure = `${formatNumber(undecoded)} not decoded: ${reason}`;
  return [chips(links), undecoded > 0 && h("span", { class: "text-danger" }, failure)];
}

/**
 * The subjects of the schema registry.
 * @module
 */

import { registerSchemaButton } from "../actions/schema.js";
import { getJson } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { formatCount } from "../lib/format.js";
import { subjectLink } from "../lib/links.js";
import { session } from "../lib/session.js";
import { command } from "../ui/command.js";
import { badge, pageHeader } from "../ui/components.js";
import { RemoteTable } from "../ui/remote-table.js";
import { emptyState } from "../ui/states.js";

const EMPTY_HINT = "Serializers register schemas automatically. You can also run `highwater schema register SUBJECT FILE`.";

/** @type {import("../ui/table.js").Column[]} */
const COLUMNS = [
  { title: "Subject", kind: "name", sortKey: "name", cell: (row) => subjectLink(row.subject) },
  { title: "Type", cell: (row) => badge(row.type) },
  { title: "Compatibility", optional: true, value: (row) => row.level },
  { title: "Versions", kind: "number", value: (row) => row.versions },
  { title: "Latest ID", kind: "number", optional: true, cell: (row) => row.id },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openSchemas(container, _name, params) {
  const content = h("div", { class: "stack" });
  const description = session.schema_registry && `From the registry at ${session.schema_registry}`;
  const header = pageHeader({ title: "Schemas", description, actions: registerSchemaButton() });
  container.append(header, content, command("schema", "list"));
  const list = new RemoteTable(content, params, {
    sort: { column: "name", order: "asc" },
    load: loadSubjects,
    table: (response) => ({
      id: "subjects",
      label: "Subjects",
      columns: COLUMNS,
      rows: response?.subjects ?? [],
      rowKey: (row) => row.subject,
      filter: "Filter subjects",
      toolbar: response && h("span", { class: "muted toolbar-end" }, formatCount(response.total, "subject")),
      empty: emptyState("No schemas yet", EMPTY_HINT),
    }),
  });
  return list.open();
}

/** @type {import("../ui/remote-table.js").RemoteTableOptions["load"]} */
function loadSubjects(query, onUpdate, onError) {
  const controller = new AbortController();
  const { signal } = controller;
  getJson("subjects", query, { signal }).then(onUpdate, (error) => signal.aborted || onError(error));
  return () => controller.abort();
}

/**
 * A topic's settings and their sources.
 * @module
 */

import { h } from "../lib/dom.js";
import { formatSetting, isOverride, loadSettings } from "../lib/topic-settings.js";
import { badge, prose } from "../ui/components.js";
import { renderAsync } from "../ui/states.js";
import { dataTable } from "../ui/table.js";

/** @type {import("../ui/table.js").Column[]} */
const COLUMNS = [
  {
    title: "Setting",
    kind: "name",
    value: (setting) => setting.name,
    cell: ({ name, documentation }) => [name, documentation && h("small", null, prose(documentation))],
  },
  { title: "Value", kind: "text", class: "setting-value", value: (setting) => formatSetting(setting.name, setting.value) },
  { title: "Source", optional: true, value: (setting) => (isOverride(setting) ? "Override" : "Inherited"), cell: source },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openTopicSettings(container, topic) {
  const options = { id: "settings", label: "Settings", columns: COLUMNS, filter: "Filter settings", pageSize: Infinity };
  renderAsync(container, () => loadSettings(topic), (rows) => dataTable({ ...options, rows }));
}

/** @param {import("../lib/topic-settings.js").Setting} setting */
function source(setting) {
  if (!isOverride(setting)) return h("span", { class: "muted" }, "Inherited");
  return [badge("Override", "info"), h("small", null, ` instead of ${formatSetting(setting.name, setting.inherited)}`)];
}

/**
 * The list of topics.
 * @module
 */

import { createTopicButton } from "../actions/topic.js";
import { subscribe } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { formatBytes, formatCompact, formatCount, formatNumber, formatOrUnknown } from "../lib/format.js";
import { groupUrl, topicLink, topicUrl } from "../lib/links.js";
import { command } from "../ui/command.js";
import { badge, chips, pageHeader } from "../ui/components.js";
import { checkbox, controlOf } from "../ui/form.js";
import { RemoteTable } from "../ui/remote-table.js";
import { emptyState, staleWarning } from "../ui/states.js";
import { formatTimeLag } from "./lag.js";

const CHIPS_MAX = 2;

export const RECORD_COUNT_HINT = "Counted by offsets, so it includes transaction markers and records removed by compaction";

/** @type {import("../ui/table.js").Column[]} */
const COLUMNS = [
  { title: "Topic", kind: "name", class: "topic-name", sortKey: "name", cell: nameCell },
  { title: "Health", sortKey: "trouble", firstOrder: "desc", cell: healthCell },
  { title: "Partitions", kind: "number", sortKey: "partitions", optional: true, value: (topic) => topic.partitions },
  { title: "Replicas", kind: "number", optional: true, value: (topic) => topic.replicas },
  {
    title: "Records",
    hint: RECORD_COUNT_HINT,
    kind: "number",
    sortKey: "records",
    optional: true,
    value: (topic) => topic.records,
  },
  {
    title: "Records/s",
    kind: "number",
    sortKey: "rate",
    optional: true,
    cell: (topic) => formatCompact(topic.records_per_second),
  },
  { title: "Size", kind: "number", sortKey: "size", optional: true, cell: (topic) => formatBytes(topic.bytes) },
  { title: "Consumer lag", kind: "text", sortKey: "lag", firstOrder: "desc", optional: true, cell: lagCell },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openTopics(container, _name, params) {
  const content = h("div", { class: "stack" });
  container.append(pageHeader({ title: "Topics", actions: createTopicButton() }), content, command("topic", "list"));
  const onchange = (/** @type {Event} */ event) => list.setParams({ internal: controlOf(event).checked });
  /** @type {RemoteTable} */
  const list = new RemoteTable(content, params, {
    params: { internal: params.get("internal") === "true" },
    sort: { column: "name", order: "asc" },
    load: (query, onUpdate, onError) => subscribe("topics", query, onUpdate, onError),
    notices: staleWarning,
    table: (response) => ({
      id: "topics",
      label: "Topics",
      columns: COLUMNS,
      rows: response ? topicRows(response) : [],
      rowKey: (topic) => topic.name,
      filter: "Filter topics",
      toolbar: [
        checkbox("Show internal topics", { checked: list.params.internal, onchange }),
        response && h("span", { class: "muted toolbar-end" }, formatCount(response.total, "topic")),
      ],
      empty: emptyState("No topics yet", "Choose Create topic, or run `highwater topic create NAME`."),
    }),
  });
  return list.open();
}

/** @param {{ topics: any[], stale_seconds: number | null }} response */
function topicRows({ topics, stale_seconds: staleSeconds }) {
  return topics.map((topic) => ({ ...topic, isStale: staleSeconds !== null }));
}

/** @param {any} topic */
function nameCell(topic) {
  const overrides = Object.entries(topic.settings).map(([name, value]) => `${name}=${value}`);
  const settingsLink = { href: topicUrl(topic.name, { tab: "settings" }), title: overrides.join("\n") };
  return [
    topicLink(topic.name),
    topic.internal && [" ", badge("Internal")],
    topic.settings["cleanup.policy"]?.includes("compact") && [" ", badge("Compacted", "info")],
    overrides.length > 0 && [" ", h("a", settingsLink, badge(formatCount(overrides.length, "override")))],
  ];
}

/** @param {any} topic */
function healthCell({ name, offline, under_replicated: underReplicated, isStale }) {
  if (offline === 0 && underReplicated === 0) return isStale ? badge("Unknown") : badge("Healthy", "success");
  return h(
    "a",
    { class: "chips", href: topicUrl(name, { tab: "partitions" }) },
    offline > 0 && badge(`${formatNumber(offline)} offline`, "danger"),
    // Offline partitions also count as under-replicated.
    underReplicated > offline && badge(`${formatNumber(underReplicated)} under-replicated`, "warning"),
  );
}

/** @param {{ groups: any[] }} topic */
function lagCell({ groups }) {
  if (groups.length === 0) return h("span", { class: "muted" }, "–");
  const links = groups.slice(0, CHIPS_MAX).map(({ group, lag, lag_seconds: seconds }) => {
    const props = { class: "chip", href: groupUrl(group), title: `Time lag: ${formatTimeLag(seconds)}` };
    return h("a", props, group, " ", h("b", { class: lag > 0 ? "text-warning" : "muted" }, formatOrUnknown(lag)));
  });
  return chips(links, groups.length);
}

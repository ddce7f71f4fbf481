/**
 * One topic: its key numbers, and tabs for its records, partitions, consumers, settings and schemas.
 * @module
 */

import { topicActions } from "../actions/topic.js";
import { subscribe } from "../lib/api.js";
import { h, render } from "../lib/dom.js";
import { formatBytes, formatCompact, formatNumber } from "../lib/format.js";
import { deadLettersUrl, groupLink, topicUrl } from "../lib/links.js";
import { openRecordBrowser } from "../records/browser.js";
import { callout, pageHeader, stat, stats, tabs } from "../ui/components.js";
import { emptyState, errorState, renderLive, staleWarning } from "../ui/states.js";
import { dataTable } from "../ui/table.js";
import { LAG_COLUMN, TIME_LAG_COLUMN } from "./lag.js";
import { openPartitions } from "./partitions.js";
import { openTopicSchemas } from "./topic-schemas.js";
import { openTopicSettings } from "./topic-settings.js";
import { RECORD_COUNT_HINT } from "./topics.js";

/** @type {{ id: string, label: string, open: import("../shell/routes.js").OpenView }[]} */
const TABS = [
  { id: "", label: "Records", open: openRecordBrowser },
  { id: "partitions", label: "Partitions", open: openPartitions },
  { id: "consumers", label: "Consumers", open: openConsumers },
  { id: "settings", label: "Settings", open: openTopicSettings },
  { id: "schemas", label: "Schemas", open: openTopicSchemas },
];

/** @type {import("../ui/table.js").Column[]} */
const CONSUMER_COLUMNS = [
  { title: "Group", kind: "name", value: (row) => row.group, cell: (row) => groupLink(row.group) },
  LAG_COLUMN,
  TIME_LAG_COLUMN,
];

/** @type {import("../shell/routes.js").OpenView} */
export function openTopic(container, name, params) {
  const current = TABS.find((tab) => tab.id === params.get("tab")) ?? TABS[0];
  const links = TABS.map((tab) => ({ ...tab, href: topicUrl(name, { tab: tab.id }), isCurrent: tab === current }));
  const summary = h("div", { id: "topic-summary", class: "stack" }, topicStats(null));
  const content = h("div", { class: "stack" });
  const body = h("div", { class: "stack" }, tabs("Topic", links), content);
  const parent = { label: "Topics", href: "#/topics" };
  const actions = h("div", { class: "actions" }, topicActions(name));
  container.append(pageHeader({ title: name, parent, actions }), summary, body);
  const onUpdate = (/** @type {any} */ topic) => {
    body.hidden = false;
    actions.hidden = false;
    render(summary, staleWarning(topic), topicStats(topic), deadLetterNotice(topic));
  };
  const onError = (/** @type {import("../lib/api.js").ApiError} */ error) => {
    // Every tab would repeat this error.
    body.hidden = true;
    actions.hidden = error.status === 404;
    render(summary, errorState(error));
  };
  const unsubscribe = subscribe("topic", { name, count: 1 }, onUpdate, onError);
  const closeTab = current.open(content, name, params);
  return () => {
    unsubscribe();
    closeTab?.();
  };
}

/** @param {any} topic `null` renders placeholders, so that the tabs do not move when the numbers arrive */
function topicStats(topic) {
  return stats(
    stat("Records", h("span", { title: RECORD_COUNT_HINT }, formatNumber(topic?.records))),
    stat("Records/s", topic ? formatCompact(topic.records_per_second) : "–"),
    stat("Size on disk", formatBytes(topic?.bytes)),
    stat("Partitions", formatNumber(topic?.total)),
    stat("Replicas", formatNumber(topic?.partitions[0]?.replicas.length)),
    stat("Groups", formatNumber(topic?.groups.length)),
  );
}

/** @param {any} response */
function deadLetterNotice({ topic, settings }) {
  if (settings["errors.deadletterqueue.group.enable"] !== "true") return null;
  const link = h("a", { href: deadLettersUrl(topic) }, "View the causes and redrive records");
  return callout("info", "This topic is a dead-letter queue. ", link);
}

/** @type {import("../shell/routes.js").OpenView} */
function openConsumers(container, name) {
  return renderLive(container, "topic", { name, count: 1 }, ({ groups }) =>
    dataTable({
      id: "consumers",
      label: "Consumer groups",
      columns: CONSUMER_COLUMNS,
      rows: groups,
      rowKey: (row) => row.group,
      filter: groups.length > 0 && "Filter groups",
      empty: emptyState("No consumer groups", "A group appears here once it commits an offset for this topic."),
    }),
  );
}

/**
 * The list of consumer groups. By default, groups with members come first, ordered by time lag.
 * @module
 */

import { sparkline } from "../chart.js";
import { subscribe } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { formatCount, formatNumber, formatOrUnknown } from "../lib/format.js";
import { groupLink, topicUrl } from "../lib/links.js";
import { command } from "../ui/command.js";
import { badge, chips, pageHeader } from "../ui/components.js";
import { controlOf, select } from "../ui/form.js";
import { RemoteTable } from "../ui/remote-table.js";
import { emptyState, errorCallout } from "../ui/states.js";
import { LAG_COLUMN, TIME_LAG_COLUMN } from "./lag.js";

const TOPICS_MAX = 3;
const MEMBER_FILTERS = [["", "All groups"], ["true", "With members"], ["false", "Without members"]];

/** The columns of a point in a group's lag history. Column 0 is the time. */
export const HISTORY_COLUMNS = { records: 1, seconds: 2 };

/** @type {import("../ui/table.js").Column[]} */
const COLUMNS = [
  { title: "Group", kind: "name", sortKey: "name", cell: nameCell },
  { title: "State", sortKey: "state", cell: (group) => badge(group.state, groupStateTone(group.state)) },
  { ...LAG_COLUMN, cell: (group) => (group.topics.length > 0 ? formatOrUnknown(group.lag) : formatNumber(group.lag)) },
  { ...TIME_LAG_COLUMN, optional: true },
  { title: "Time lag trend", optional: true, cell: (group) => sparkline(group.history, HISTORY_COLUMNS.seconds) },
  { title: "Topics", kind: "text", optional: true, cell: topicsCell },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openGroups(container, _name, params) {
  const content = h("div", { class: "stack" });
  container.append(pageHeader({ title: "Consumer groups" }), content, command("group", "list"));
  const onchange = (/** @type {Event} */ event) => list.setParams({ members: controlOf(event).value });
  /** @type {RemoteTable} */
  const list = new RemoteTable(content, params, {
    params: { members: params.get("members") ?? "" },
    load: (query, onUpdate, onError) => subscribe("groups", query, onUpdate, onError),
    notices: ({ trouble: error }) => error && errorCallout(`This list may be out of date: ${error}`),
    table: (response) => ({
      id: "groups",
      label: "Consumer groups",
      columns: COLUMNS,
      rows: response?.groups ?? [],
      rowKey: (group) => group.group,
      filter: "Filter groups",
      toolbar: [
        select("members", MEMBER_FILTERS, String(list.params.members), { "aria-label": "Membership", onchange }),
        response && h("span", { class: "muted toolbar-end" }, formatCount(response.total, "group")),
      ],
      empty: list.params.members
        ? emptyState("No matches", "Choose All groups to see the others.")
        : emptyState("No consumer groups yet", "Start one with `highwater consume TOPIC --group NAME`."),
    }),
  });
  return list.open();
}

/** @param {string} state Kafka's name of a group's state */
export function groupStateTone(state) {
  if (state === "Stable") return "success";
  return state === "Empty" || state === "Dead" ? "neutral" : "warning";
}

/** @param {any} group */
function nameCell({ group, type }) {
  return [groupLink(group), type === "share" && [" ", badge("Share", "info", "Members share the records of a partition")]];
}

/** @param {{ topics: any[] }} group */
function topicsCell({ topics }) {
  const links = topics.slice(0, TOPICS_MAX).map(({ topic }) => h("a", { class: "chip", href: topicUrl(topic) }, topic));
  return chips(links, topics.length);
}

/**
 * All topics: rate, size, settings, and who reads them.
 * @module
 */

import { command } from "./command.js";
import { h, show } from "./dom.js";
import { bytes, counted, duration, known, number, short } from "./format.js";
import { List } from "./list.js";
import { follow } from "./live.js";
import { behind, staleness } from "./parts.js";
import { topicListActions } from "./topic-actions.js";

const ROW_HEIGHT = 44;
/** A row has room for so many groups and settings. */
const SHOWN_MAX = 3;
export const RECORDS_COUNTED = "Records are counted by their offsets, so transaction markers and the gaps of compaction count too";

/**
 * A few of many, and how many more there are.
 * @param {HTMLElement[]} items
 */
function few(items) {
  const more = items.length - SHOWN_MAX;
  return [...items.slice(0, SHOWN_MAX), more > 0 && h("span", { class: "quiet" }, ` and ${more} more`)];
}

/** @param {any} group */
export function reader(group) {
  const title = `${group.group}: ${behind(group)}`;
  const figures = group.lag > 0 ? `${number(group.lag)} · ${duration(group.lag_seconds)}` : known(group.lag);
  return h("a", { class: group.lag > 0 ? "chip late" : "chip", href: `#/group/${encodeURIComponent(group.group)}`, title }, group.group, " ", h("b", null, figures));
}

/** @param {any} topic */
function row(topic) {
  const settings = Object.entries(topic.settings).map(([name, value]) => h("span", { class: "chip", title: `${name}=${value}` }, `${name}=${value}`));
  return h(
    "div",
    { class: "row topics", role: "row" },
    h(
      "span",
      { role: "cell" },
      h("a", { href: `#/topic/${encodeURIComponent(topic.name)}` }, topic.name),
      topic.offline > 0 && h("span", { class: "tag bad" }, `${topic.offline} offline`),
      topic.under_replicated > 0 && h("span", { class: "tag warn" }, `${topic.under_replicated} under-replicated`),
    ),
    h("span", { role: "cell", class: "number narrow" }, `${topic.partitions} × ${topic.replicas}`),
    h("span", { role: "cell", class: "number", title: number(topic.records) }, topic.records === null ? "–" : short(Number(topic.records))),
    h("span", { role: "cell", class: "number narrow" }, `${short(topic.records_per_second)}/s`),
    h("span", { role: "cell", class: "number narrow" }, bytes(topic.bytes)),
    h("span", { role: "cell", class: "chips" }, few(topic.groups.map(reader))),
    h("span", { role: "cell", class: "chips narrow" }, few(settings)),
  );
}

/** @type {import("./main.js").Open} */
export function openTopics(main) {
  let stop = () => {};
  const problem = h("div", { class: "problem", hidden: true });
  const list = new List(ROW_HEIGHT, (from, count) => {
    stop();
    const params = { from, count, find: find.value, sort: sort.value, internal: internal.checked };
    stop = follow("topics", params, onLook, onProblem);
  });
  const onLook = (/** @type {any} */ look) => {
    const stale = staleness(look);
    problem.hidden = !stale;
    show(problem, stale);
    list.fill(look.total, look.from, look.topics.map(row));
    total.textContent = counted(look.total, "topic");
  };
  const onProblem = (/** @type {string} */ why) => {
    problem.hidden = false;
    show(problem, why);
  };
  const again = () => {
    list.element.scrollTop = 0;
    list.begin();
  };
  const find = h("input", { type: "search", placeholder: "Part of the name", "aria-label": "Part of the name", oninput: again });
  const sorts = { name: "by name", rate: "by rate", size: "by size", lag: "by lag", trouble: "unhealthy first" };
  const sort = h("select", { "aria-label": "Order", onchange: again }, Object.entries(sorts).map(([value, text]) => h("option", { value }, text)));
  const internal = h("input", { type: "checkbox", onchange: again });
  const total = h("span", { class: "quiet" });
  const headings = h(
    "div",
    { class: "row topics heading", role: "row" },
    h("span", { role: "columnheader" }, "Topic"),
    h("span", { role: "columnheader", class: "number narrow" }, "Partitions"),
    h("span", { role: "columnheader", class: "number", title: RECORDS_COUNTED }, "Records"),
    h("span", { role: "columnheader", class: "number narrow" }, "Rate"),
    h("span", { role: "columnheader", class: "number narrow" }, "Size"),
    h("span", { role: "columnheader" }, "Groups and their lag"),
    h("span", { role: "columnheader", class: "narrow" }, "Settings"),
  );
  main.append(
    h("div", { class: "tools" }, h("h1", null, "Topics"), find, sort, h("label", null, internal, " internal"), total, topicListActions()),
    problem,
    h("div", { class: "sheet", role: "table" }, headings, list.element),
    command("topic", "list"),
  );
  list.begin();
  return () => stop();
}

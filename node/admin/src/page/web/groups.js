/**
 * All groups, the latest first.
 * @module
 */

import { spark } from "./chart.js";
import { command } from "./command.js";
import { h, show } from "./dom.js";
import { counted, duration, known, number } from "./format.js";
import { List } from "./list.js";
import { follow } from "./live.js";

const ROW_HEIGHT = 44;

/** @param {any} group */
function row(group) {
  const isLate = group.lag > 0;
  return h(
    "div",
    { class: "row groups", role: "row" },
    h("span", { role: "cell" }, h("a", { href: `#/group/${encodeURIComponent(group.group)}` }, group.group), group.type === "share" && h("span", { class: "tag", title: "Its members divide the records of a partition" }, "share")),
    h("span", { role: "cell" }, h("span", { class: group.state === "Stable" ? "tag good" : "tag" }, group.state)),
    h("span", { role: "cell", class: isLate ? "number late" : "number" }, group.lag !== null && group.lag_seconds === null ? "unknown" : duration(group.lag_seconds)),
    h("span", { role: "cell", class: "number" }, group.topics.length > 0 ? known(group.lag) : number(group.lag)),
    h("span", { role: "cell", class: "narrow", title: "seconds behind, over time" }, spark(group.history, 2)),
    h("span", { role: "cell", class: "narrow" }, group.topics.map((/** @type {any} */ topic) => topic.topic).join(", ")),
  );
}

/** @type {import("./main.js").Open} */
export function openGroups(main, _, params) {
  let stop = () => {};
  const problem = h("p", { class: "problem", hidden: true });
  const list = new List(ROW_HEIGHT, (from, count) => {
    stop();
    stop = follow("groups", { from, count, find: find.value, members: members.value }, onLook, tell);
  });
  const tell = (/** @type {string | null} */ why) => {
    problem.hidden = !why;
    show(problem, why);
  };
  const onLook = (/** @type {any} */ look) => {
    tell(look.trouble);
    list.fill(look.total, look.from, look.groups.map(row));
    total.textContent = counted(look.total, "group");
  };
  const again = () => {
    list.element.scrollTop = 0;
    list.begin();
  };
  const find = h("input", { type: "search", placeholder: "Part of the name", "aria-label": "Part of the name", oninput: again });
  const kinds = { "": "all", true: "with members", false: "without members" };
  const isChosen = (/** @type {string} */ value) => value === (params.get("members") ?? "");
  const members = h("select", { "aria-label": "Which groups", onchange: again }, Object.entries(kinds).map(([value, text]) => h("option", { value, selected: isChosen(value) }, text)));
  const total = h("span", { class: "quiet" });
  main.append(
    h("div", { class: "tools" }, h("h1", null, "Groups"), find, members, total),
    problem,
    h(
      "div",
      { class: "sheet", role: "table" },
      h(
        "div",
        { class: "row groups heading", role: "row" },
        h("span", { role: "columnheader" }, "Group"),
        h("span", { role: "columnheader" }, "State"),
        h("span", { role: "columnheader", class: "number" }, "Behind"),
        h("span", { role: "columnheader", class: "number" }, "Records"),
        h("span", { role: "columnheader", class: "narrow" }, "Over time"),
        h("span", { role: "columnheader", class: "narrow" }, "Topics"),
      ),
      list.element,
    ),
    command("group", "list"),
  );
  list.begin();
  return () => stop();
}

/**
 * Resetting a group's offsets, and deleting a group.
 * @module
 */

import { actionButton, field, goTo, input, openAction, select } from "./action.js";
import { commandOn } from "./command.js";
import { h, show } from "./dom.js";
import { TIME_HINT, zoned } from "./format.js";

/**
 * By the command's flag. Those that take a value have a label and a hint for it.
 * @type {Record<string, { text: string, label?: string, hint?: string }>}
 */
const DESTINATIONS = {
  "to-earliest": { text: "to the first record" },
  "to-latest": { text: "to the end" },
  "to-datetime": { text: "to a time", label: "Time", hint: TIME_HINT },
  "to-offset": { text: "to an offset", label: "Offset" },
  "shift-by": { text: "by some records", label: "Records", hint: "-100 moves back by 100 in each partition." },
};

/**
 * @param {string} group
 * @param {string[]} topics those that it has read
 */
function resetOffsets(group, topics) {
  const topic = input("topic", { list: "read-topics", placeholder: "all of the group" });
  const known = h("datalist", { id: "read-topics" }, topics.map((value) => h("option", { value })));
  const to = select("to", Object.entries(DESTINATIONS).map(([flag, { text }]) => [flag, text]));
  const value = input("value");
  const label = h("span");
  const hint = h("span");
  const valueField = field(label, value, hint);
  valueField.hidden = true;
  to.oninput = () => {
    const chosen = DESTINATIONS[to.value];
    valueField.hidden = chosen.label === undefined;
    value.value = "";
    show(label, chosen.label);
    show(hint, chosen.hint);
  };
  const scope = () => topic.value.replace(/\s/g, "");
  const given = () => zoned(value.value.trim());
  const lacksValue = () => !valueField.hidden && value.value.trim() === "";
  const flags = () => [...(scope() === "" ? ["--all-topics"] : ["--topic", scope()]), `--${to.value}`, ...(valueField.hidden ? [] : [given()]), "--execute"];
  openAction({
    title: `Reset the offsets of ${group}`,
    verb: "Reset offsets",
    route: "reset-offsets",
    fields: [h("div", { class: "pair" }, field("Move", to), field("Topic", topic, "TOPIC:0,2 for some partitions")), known, valueField],
    request: () => (lacksValue() ? null : { group, topic: scope() || null, to: to.value, value: given() }),
    command: () => commandOn("group reset-offsets", [group], flags()),
  });
}

/** @param {string} group */
function deleteGroup(group) {
  openAction({
    title: `Delete group ${group}`,
    verb: "Delete group",
    route: "delete-group",
    name: group,
    request: () => ({ group }),
    command: () => commandOn("group delete", [group]),
    done: () => goTo("#/groups"),
  });
}

/**
 * @param {string} group
 * @param {() => string[]} topics those that it has read
 */
export function groupActions(group, topics) {
  return h(
    "div",
    { class: "actions" },
    actionButton("Reset offsets", [["read", "group", group, "reset"]], () => resetOffsets(group, topics())),
    actionButton("Delete", [["delete", "group", group]], () => deleteGroup(group), { danger: true }),
  );
}

/**
 * Resets a group's offsets, and deletes a group.
 * @module
 */

import { h } from "../lib/dom.js";
import { navigate } from "../lib/links.js";
import { currentTimeZone, timeHint, toUtcPosition } from "../lib/time-zone.js";
import { actionButton, openAction } from "../ui/action.js";
import { commandOn } from "../ui/command.js";
import { field, input, select } from "../ui/form.js";

/**
 * The targets of a reset, by the command's flag. A target that takes a value has a `valueLabel`.
 * @type {Record<string, { label: string, valueLabel?: string, hint?: string }>}
 */
const TARGETS = {
  "to-earliest": { label: "Earliest offset" },
  "to-latest": { label: "Latest offset" },
  "to-datetime": { label: "Timestamp", valueLabel: "Time" },
  "to-offset": { label: "Specific offset", valueLabel: "Offset" },
  "shift-by": { label: "Relative offset", valueLabel: "Shift by", hint: "-100 moves back 100 offsets in each partition." },
};

/** An integer with thousands separators, as the views display offsets. */
const GROUPED_INTEGER = /^[+-]?\d{1,3}(,\d{3})+$/;

/**
 * @param {string} group
 * @param {() => string[]} topics returns the topics that the group consumes
 */
export function groupActions(group, topics) {
  return [
    actionButton({
      label: "Reset offsets",
      icon: "rotate-ccw",
      permissions: [{ operation: "read", resource: "group", name: group, key: "reset" }],
      run: () => resetOffsets(group, topics()),
    }),
    actionButton({
      label: "Delete",
      variant: "danger",
      permissions: [{ operation: "delete", resource: "group", name: group }],
      run: () => deleteGroup(group),
    }),
  ];
}

/**
 * @param {string} group
 * @param {string[]} topics
 */
function resetOffsets(group, topics) {
  const target = select("to", Object.entries(TARGETS).map(([flag, { label }]) => [flag, label]));
  const topic = input("topic", { list: "group-topics", placeholder: "All topics of the group" });
  const topicField = field("Topic", topic, "TOPIC:0,2 selects partitions 0 and 2.");
  const suggestions = h("datalist", { id: "group-topics" }, topics.map((name) => h("option", { value: name })));
  const valueInput = input("value");
  const valueField = h("div", { hidden: true });
  target.oninput = () => {
    const { valueLabel, hint } = TARGETS[target.value];
    valueInput.value = "";
    valueField.hidden = valueLabel === undefined;
    valueField.replaceChildren(field(valueLabel, valueInput, target.value === "to-datetime" ? timeHint() : hint));
  };
  const scope = () => topic.value.replace(/\s/g, "");
  const value = () => {
    const text = valueInput.value.trim();
    return GROUPED_INTEGER.test(text) ? text.replaceAll(",", "") : toUtcPosition(text, currentTimeZone());
  };
  const isComplete = () => valueField.hidden || value() !== "";
  const flags = () => [
    ...(scope() === "" ? ["--all-topics"] : ["--topic", scope()]),
    `--${target.value}`,
    ...(valueField.hidden ? [] : [value()]),
    "--execute",
  ];
  openAction({
    title: `Reset the offsets of ${group}`,
    submitLabel: "Reset offsets",
    route: "reset-offsets",
    fields: [h("div", { class: "field-row" }, field("Reset to", target), topicField), suggestions, valueField],
    request: () => (isComplete() ? { group, topic: scope() || null, to: target.value, value: value() } : null),
    command: () => commandOn("group reset-offsets", [group], flags()),
  });
}

/** @param {string} group */
function deleteGroup(group) {
  openAction({
    title: `Delete group ${group}`,
    submitLabel: "Delete group",
    route: "delete-group",
    confirmName: group,
    request: () => ({ group }),
    command: () => commandOn("group delete", [group]),
    onSuccess: () => navigate("#/groups"),
  });
}

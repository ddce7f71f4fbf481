/**
 * Creates, expands, empties and deletes topics.
 * @module
 */

import { getJson } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { formatCount } from "../lib/format.js";
import { navigate, topicUrl } from "../lib/links.js";
import { parseSettingValue } from "../lib/topic-settings.js";
import { actionButton, openAction } from "../ui/action.js";
import { commandOn } from "../ui/command.js";
import { field, input, nonEmptyLines } from "../ui/form.js";
import { editSettings } from "./topic-settings.js";

const VISIBILITY_TIMEOUT_MS = 2000;
const VISIBILITY_RETRY_MS = 150;
const INT16_MAX = 2 ** 15 - 1;
const INT32_MAX = 2 ** 31 - 1;
const FORCE_LABEL = "Delete even the records that the backup lacks";

export function createTopicButton() {
  const permissions = onTopic("", "create");
  return actionButton({ label: "Create topic", variant: "primary", icon: "plus", permissions, run: createTopic });
}

/** @param {string} topic */
export function topicActions(topic) {
  const trimming = onTopic(topic, "delete");
  const deletion = onTopic(topic, "delete", "delete_topic");
  return [
    actionButton({ label: "Edit settings", permissions: onTopic(topic, "alter-configs"), run: () => editSettings(topic) }),
    actionButton({ label: "Add partitions", permissions: onTopic(topic, "alter"), run: () => addPartitions(topic) }),
    actionButton({ label: "Empty", variant: "danger", permissions: trimming, run: () => emptyTopic(topic) }),
    actionButton({ label: "Delete", variant: "danger", permissions: deletion, run: () => deleteTopic(topic) }),
  ];
}

/**
 * @param {string} name
 * @param {string} operation
 * @param {string} [key]
 * @returns {import("../lib/permissions.js").Permission[]}
 */
function onTopic(name, operation, key) {
  return [{ operation, resource: "topic", name, key }];
}

function createTopic() {
  const name = input("topic");
  const partitions = input("partitions", { type: "number", min: 1, max: INT32_MAX, placeholder: "Broker default" });
  const replicas = input("replication-factor", { type: "number", min: 1, max: INT16_MAX, placeholder: "Broker default" });
  const settings = h("textarea", { name: "settings", rows: 2, spellcheck: "false" });
  const topic = () => name.value.trim();
  const request = () => ({
    topic: topic(),
    partitions: optionalNumber(partitions),
    replication_factor: optionalNumber(replicas),
    settings: nonEmptyLines(settings).map(parseSetting),
  });
  const flags = () => [
    ...numberFlag(partitions),
    ...numberFlag(replicas),
    ...nonEmptyLines(settings).flatMap((line) => ["--config", parseSetting(line).join("=")]),
  ];
  openAction({
    title: "Create a topic",
    submitLabel: "Create topic",
    route: "create-topic",
    fields: [
      field("Name", name),
      h("div", { class: "field-row" }, field("Partitions", partitions), field("Replication factor", replicas)),
      field("Settings", settings, "One per line, for example cleanup.policy=compact. All others are inherited."),
    ],
    request: () => (topic() === "" ? null : request()),
    command: () => commandOn("topic create", [topic() || "NAME"], flags()),
    onSuccess: () => openWhenVisible(topic()),
  });
}

/**
 * Opens a new topic once the node's snapshot, which can be a second old, contains it. Stays on the list after a timeout,
 * because the user may lack the permission to describe the topic.
 * @param {string} name
 */
async function openWhenVisible(name) {
  const deadline = Date.now() + VISIBILITY_TIMEOUT_MS;
  while (Date.now() < deadline) {
    const isVisible = await getJson("topic", { name, count: 1 }).then(() => true, () => false);
    if (isVisible) return navigate(topicUrl(name));
    await new Promise((resolve) => window.setTimeout(resolve, VISIBILITY_RETRY_MS));
  }
}

/** @param {string} topic */
async function addPartitions(topic) {
  const { total } = await getJson("topic", { name: topic, count: 1 });
  const partitions = input("partitions", { type: "number", min: total + 1, max: INT32_MAX, value: total + 1 });
  openAction({
    title: `Add partitions to ${topic}`,
    submitLabel: "Add partitions",
    route: "add-partitions",
    fields: [field("New partition count", partitions, `The topic has ${formatCount(total, "partition")}.`)],
    request: () => (partitions.value === "" ? null : { topic, partitions: partitions.valueAsNumber }),
    command: () => commandOn("topic alter", [topic], numberFlag(partitions)),
  });
}

/** @param {string} topic */
function emptyTopic(topic) {
  openAction({
    title: `Empty topic ${topic}`,
    submitLabel: "Delete all records",
    route: "empty-topic",
    confirmName: topic,
    request: () => ({ topic }),
    forceLabel: FORCE_LABEL,
    command: (force) => commandOn("topic trim", [topic], ["--all", "--execute", ...force]),
    onSuccess: () => navigate(location.hash),
  });
}

/** @param {string} topic */
function deleteTopic(topic) {
  openAction({
    title: `Delete topic ${topic}`,
    submitLabel: "Delete topic",
    route: "delete-topic",
    confirmName: topic,
    request: () => ({ topic }),
    forceLabel: FORCE_LABEL,
    command: (force) => commandOn("topic delete", [topic], force),
    onSuccess: () => navigate("#/topics"),
  });
}

/** @param {string} line */
function parseSetting(line) {
  const separator = line.indexOf("=");
  if (separator < 1) throw new Error(`${line}: expected NAME=VALUE, for example retention.ms=3600000`);
  const name = line.slice(0, separator).trim();
  return [name, parseSettingValue(name, line.slice(separator + 1).trim())];
}

/** @param {HTMLInputElement} control */
function optionalNumber(control) {
  return control.value === "" ? null : control.valueAsNumber;
}

/**
 * The flag that has the control's name, or nothing if the control is empty.
 * @param {HTMLInputElement} control
 */
function numberFlag(control) {
  return control.value === "" ? [] : [`--${control.name}`, String(control.valueAsNumber)];
}

/**
 * Creating, widening, emptying and deleting a topic.
 * @module
 */

import { actionButton, field, goTo, input, linesOf, openAction } from "./action.js";
import { commandOn } from "./command.js";
import { h } from "./dom.js";
import { ask } from "./live.js";
import { editSettings } from "./settings.js";

const VISIT_WAIT_MS = 2000;
const VISIT_RETRY_MS = 150;

/** @param {string} line */
function setting(line) {
  const at = line.indexOf("=");
  if (at < 1) throw new Error(`${line}: a setting is NAME=VALUE, such as retention.ms=3600000`);
  return [line.slice(0, at).trim(), line.slice(at + 1).trim()];
}

/** @param {HTMLInputElement} given */
const numberIn = (given) => (given.value === "" ? null : given.valueAsNumber);

/**
 * The flag that an input is named after, unless it is empty.
 * @param {HTMLInputElement} given
 */
const flagOf = (given) => (given.value === "" ? [] : [`--${given.name}`, String(given.valueAsNumber)]);

/**
 * Opens a new topic. The views are a second old, and would first say that there is none.
 * @param {string} name
 */
async function visit(name) {
  for (const end = Date.now() + VISIT_WAIT_MS; Date.now() < end; ) {
    const isShown = await ask("topic", { name, count: 1 }).then(() => true, () => false);
    if (isShown) return goTo(`#/topic/${encodeURIComponent(name)}`);
    await new Promise((resume) => window.setTimeout(resume, VISIT_RETRY_MS));
  }
  // Somebody may create a topic without being allowed to see it. Then the list stays.
}

function createTopic() {
  const name = input("topic");
  const partitions = input("partitions", { type: "number", min: 1, max: 2 ** 31 - 1, placeholder: "default" });
  const replicas = input("replication-factor", { type: "number", min: 1, max: 2 ** 15 - 1, placeholder: "default" });
  const settings = h("textarea", { name: "settings", rows: 2, spellcheck: "false" });
  const topic = () => name.value.trim();
  const request = () => ({ topic: topic(), partitions: numberIn(partitions), replication_factor: numberIn(replicas), settings: linesOf(settings).map(setting) });
  const flags = () => [...flagOf(partitions), ...flagOf(replicas), ...linesOf(settings).flatMap((line) => ["--config", line.replace(/\s*=\s*/, "=")])];
  openAction({
    title: "Create a topic",
    verb: "Create topic",
    route: "create-topic",
    fields: [
      field("Name", name),
      h("div", { class: "pair" }, field("Partitions", partitions), field("Replication factor", replicas)),
      field("Settings", settings, "One a line, such as cleanup.policy=compact. All others are inherited."),
    ],
    request: () => (topic() === "" ? null : request()),
    command: () => commandOn("topic create", [topic() || "NAME"], flags()),
    done: () => visit(topic()),
  });
}

/** @param {string} topic */
async function addPartitions(topic) {
  const { total } = await ask("topic", { name: topic, count: 1 });
  const partitions = input("partitions", { type: "number", min: total + 1, max: 2 ** 31 - 1, value: total + 1 });
  openAction({
    title: `Add partitions to ${topic}`,
    verb: "Add partitions",
    route: "add-partitions",
    fields: [field("Partitions afterwards", partitions, `It has ${total} now.`)],
    request: () => (partitions.value === "" ? null : { topic, partitions: numberIn(partitions) }),
    command: () => commandOn("topic alter", [topic], flagOf(partitions)),
  });
}

/** @param {string} topic */
function emptyTopic(topic) {
  openAction({
    title: `Empty topic ${topic}`,
    verb: "Delete all records",
    route: "empty-topic",
    name: topic,
    request: () => ({ topic }),
    command: () => commandOn("topic trim", [topic], ["--all", "--execute"]),
    done: () => goTo(location.hash),
  });
}

/** @param {string} topic */
function deleteTopic(topic) {
  openAction({
    title: `Delete topic ${topic}`,
    verb: "Delete topic",
    route: "delete-topic",
    name: topic,
    request: () => ({ topic }),
    command: () => commandOn("topic delete", [topic]),
    done: () => goTo("#/topics"),
  });
}

export function topicListActions() {
  return h("div", { class: "actions" }, actionButton("Create topic", [["create", "topic", ""]], createTopic));
}

/** @param {string} topic */
export function topicActions(topic) {
  const needs = (/** @type {string} */ operation) => [[operation, "topic", topic]];
  return h(
    "div",
    { class: "actions" },
    actionButton("Edit settings", needs("alter-configs"), () => editSettings(topic)),
    actionButton("Add partitions", needs("alter"), () => addPartitions(topic)),
    actionButton("Empty", needs("delete"), () => emptyTopic(topic), { danger: true }),
    actionButton("Delete", [["delete", "topic", topic, "delete_topic"]], () => deleteTopic(topic), { danger: true }),
  );
}

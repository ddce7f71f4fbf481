/**
 * A topic's settings beside the values that it would inherit: to look at, and to edit.
 * @module
 */

import { input, openAction } from "./action.js";
import { commandOn } from "./command.js";
import { h, show } from "./dom.js";
import { bytes, duration, terse } from "./format.js";
import { ask } from "./live.js";
import { problem, table } from "./parts.js";

/** @typedef {{ name: string, value: string | null, source: string, inherited: string | null, documentation: string | null }} Setting */

/** What people change most. These come after the topic's own settings, and before all others. */
const COMMON = ["cleanup.policy", "max.message.bytes", "min.insync.replicas", "retention.bytes", "retention.ms"];

/** @param {Setting} setting */
const isOwn = (setting) => setting.source === "topic";

/** @param {string} topic */
async function settingsOf(topic) {
  /** @type {{ settings: Setting[] }} */
  const { settings } = await ask("settings", { name: topic });
  const rank = (/** @type {Setting} */ setting) => (isOwn(setting) ? 0 : COMMON.includes(setting.name) ? 1 : 2);
  return settings.sort((one, other) => rank(one) - rank(other));
}

/**
 * A value, and what a long number means: `604800000 (7 d)`.
 * @param {string} name
 * @param {string | null} value
 */
function readable(name, value) {
  const amount = Number(value);
  if (!Number.isSafeInteger(amount) || amount < 1000) return value || "none";
  if (name.endsWith(".ms")) return `${value} (${terse(duration(amount / 1000))})`;
  return name.endsWith(".bytes") ? `${value} (${terse(bytes(amount))})` : value;
}

/**
 * All settings, asked for when somebody folds them out.
 * @param {string} topic
 */
export function allSettings(topic) {
  const content = h("div");
  const row = (/** @type {Setting} */ it) => [h("span", { title: it.documentation }, it.name), isOwn(it) ? h("b", null, readable(it.name, it.value)) : null, readable(it.name, it.inherited)];
  const load = () =>
    settingsOf(topic).then(
      (settings) => show(content, table(["Setting", "Own value", "Inherited"], settings.map(row))),
      (error) => show(content, problem(error)),
    );
  const details = h("details", { id: "settings", ontoggle: () => details.open && load() }, h("summary", { class: "quiet" }, "All settings"), content);
  return details;
}

/** @param {Setting} setting */
function editor(setting) {
  const { name, inherited, documentation } = setting;
  const box = input(name, { placeholder: "inherited" });
  box.value = isOwn(setting) ? (setting.value ?? "") : "";
  const label = h("span", { title: documentation }, name, h("small", null, `inherited: ${readable(name, inherited)}`));
  return { name, box, before: box.value.trim(), row: h("label", null, label, box) };
}

/** @param {string} topic */
export async function editSettings(topic) {
  const editors = (await settingsOf(topic)).map(editor);
  const changes = () => editors.filter(({ box, before }) => box.value.trim() !== before).map(({ name, box }) => ({ name, value: box.value.trim() || null }));
  const narrow = (/** @type {Event} */ event) => {
    // It changes no setting, so the preview stays.
    event.stopPropagation();
    for (const { name, row } of editors) row.hidden = !name.includes(find.value.trim().toLowerCase());
  };
  const find = input("find", { type: "search", placeholder: "Find a setting", "aria-label": "Find a setting", oninput: narrow });
  openAction({
    title: `Settings of ${topic}`,
    verb: "Save settings",
    route: "alter-topic",
    name: topic,
    fields: [find, h("div", { class: "settings" }, editors.map(({ row }) => row)), h("small", null, "Clear a field to inherit its value again.")],
    request: () => (changes().length === 0 ? null : { topic, settings: changes().map(({ name, value }) => [name, value]) }),
    command: () => commandOn("topic alter", [topic], changes().flatMap(({ name, value }) => (value === null ? ["--unset", name] : ["--config", `${name}=${value}`]))),
    done: () => document.querySelector("#settings")?.dispatchEvent(new Event("toggle")),
  });
}

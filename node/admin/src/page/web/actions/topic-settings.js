/**
 * Edits a topic's settings.
 * @module
 */

import { h } from "../lib/dom.js";
import { navigate, topicUrl } from "../lib/links.js";
import { formatSetting, isOverride, loadSettings, parseSettingValue } from "../lib/topic-settings.js";
import { openAction } from "../ui/action.js";
import { commandOn } from "../ui/command.js";
import { controlOf, input, searchBox } from "../ui/form.js";

/** @param {string} topic */
export async function editSettings(topic) {
  const editors = (await loadSettings(topic)).map(settingEditor);
  const changes = () => {
    const edited = editors.filter(({ control, initial }) => control.value.trim() !== initial);
    return edited.map(({ control: { name, value } }) => {
      return /** @type {const} */ ([name, parseSettingValue(name, value.trim()) || null]);
    });
  };
  const flags = () => changes().flatMap(([name, value]) => (value ? ["--config", `${name}=${value}`] : ["--unset", name]));
  const applyFilter = (/** @type {Event} */ event) => {
    // Filtering changes no setting, so the dialog must not refresh its preview.
    event.stopPropagation();
    const text = controlOf(event).value.trim().toLowerCase();
    for (const { control, row } of editors) row.hidden = !control.name.includes(text);
  };
  openAction({
    title: `Settings of ${topic}`,
    submitLabel: "Save settings",
    route: "alter-topic",
    confirmName: topic,
    fields: [
      searchBox("Filter settings", { oninput: applyFilter }),
      h("div", { class: "setting-editors" }, editors.map(({ row }) => row)),
      h("small", null, "Clear a field to restore the inherited value. Units: ms, s, min, h, d, and B, KiB, MiB, GiB, TiB."),
    ],
    request: () => (changes().length === 0 ? null : { topic, settings: changes() }),
    command: () => commandOn("topic alter", [topic], flags()),
    onSuccess: () => navigate(topicUrl(topic, { tab: "settings" })),
  });
}

/** @param {import("../lib/topic-settings.js").Setting} setting */
function settingEditor(setting) {
  const { name, inherited, documentation } = setting;
  const control = input(name, { placeholder: "Inherited" });
  control.value = isOverride(setting) ? (setting.value ?? "") : "";
  const label = h("span", { title: documentation }, name, h("small", null, `Inherited: ${formatSetting(name, inherited)}`));
  return { control, initial: control.value.trim(), row: h("label", null, label, control) };
}

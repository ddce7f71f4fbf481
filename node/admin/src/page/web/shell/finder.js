/**
 * A dialog that jumps to a topic or group by name.
 * @module
 */

import { getJson } from "../lib/api.js";
import { h, render } from "../lib/dom.js";
import { formatNumber } from "../lib/format.js";
import { groupUrl, topicUrl } from "../lib/links.js";
import { controlOf, searchBox } from "../ui/form.js";
import { icon } from "../ui/icon.js";
import { emptyState, errorState, loadingState } from "../ui/states.js";

const LABEL = "Find a topic or group";
const RESULTS_PER_KIND = 8;

export function openFinder() {
  const results = h("div", null, loadingState());
  let latestText = "";
  const search = async (/** @type {string} */ text) => {
    latestText = text;
    const content = await findByName(text).catch(errorState);
    // Responses can arrive out of order.
    if (text === latestText) render(results, content);
  };
  let pendingSearch = search("");
  const box = searchBox(LABEL, {
    oninput: (/** @type {Event} */ event) => (pendingSearch = search(controlOf(event).value.trim())),
    onkeydown: (/** @type {KeyboardEvent} */ { key }) => {
      if (key === "Enter") pendingSearch.then(() => results.querySelector("a")?.click());
    },
  });
  const dialog = h("dialog", { id: "finder", class: "modal", "aria-label": LABEL, onkeydown: moveFocus }, box, results);
  dialog.onclose = () => dialog.remove();
  dialog.onclick = ({ target }) => {
    // A click on the backdrop targets the dialog itself.
    if (target === dialog || /** @type {Element} */ (target).closest("a")) dialog.close();
  };
  document.body.append(dialog);
  dialog.showModal();
}

/** @param {string} text */
async function findByName(text) {
  const params = { find: text, count: RESULTS_PER_KIND };
  const [topics, groups] = await Promise.all([getJson("topics", params), getJson("groups", params)]);
  const items = [
    ...topics.topics.map((/** @type {any} */ { name }) => resultItem("Topic", name, topicUrl(name))),
    ...groups.groups.map((/** @type {any} */ { group }) => resultItem("Group", group, groupUrl(group))),
  ];
  if (items.length === 0) return emptyState("No matches", "No topic or group has this text in its name.");
  const omitted = topics.total + groups.total - items.length;
  return [h("ul", null, items), omitted > 0 && h("small", null, `${formatNumber(omitted)} more. Type to narrow the list.`)];
}

/**
 * @param {"Topic" | "Group"} kind
 * @param {string} name
 * @param {string} href
 */
function resultItem(kind, name, href) {
  return h("li", null, h("a", { href }, icon(kind === "Topic" ? "layers" : "users"), name, h("small", null, kind)));
}

/** @param {KeyboardEvent} event */
function moveFocus(event) {
  const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
  if (!step) return;
  event.preventDefault();
  const stops = [.../** @type {Element} */ (event.currentTarget).querySelectorAll("input, a")];
  const next = stops[stops.findIndex((stop) => stop === event.target) + step];
  if (next instanceof HTMLElement) next.focus();
}

/**
 * Stateless building blocks of the views.
 * @module
 */

import { h } from "../lib/dom.js";
import { formatNumber } from "../lib/format.js";
import { showToast } from "./dialog.js";
import { icon } from "./icon.js";

/** @typedef {import("../lib/dom.js").Children} Children */
/** @typedef {"neutral" | "info" | "success" | "warning" | "danger"} Tone */

/** @type {Record<Tone, string>} */
const TONE_ICONS = {
  neutral: "info",
  info: "info",
  success: "circle-check",
  warning: "triangle-alert",
  danger: "circle-alert",
};

/**
 * The title of a view. `parent` links to the list that contains it.
 * @param {{ title: string, parent?: { label: string, href: string }, description?: Children, actions?: Children }} options
 */
export function pageHeader({ title, parent, description, actions }) {
  return h(
    "div",
    { class: "page-header", "data-key": "page-header" },
    parent && h("a", { class: "breadcrumb", href: parent.href }, icon("chevron-left"), parent.label),
    h("div", { class: "page-title" }, h("h1", null, title), description && h("p", { class: "muted" }, description)),
    actions && h("div", { class: "actions" }, actions),
  );
}

/**
 * @param {{ title: string, id?: string, description?: Children, actions?: Children }} options
 * @param {Children[]} children
 */
export function section({ title, id, description, actions }, ...children) {
  const heading = h("div", null, h("h2", null, title), description && h("p", { class: "muted" }, description));
  const header = h("div", { class: "section-header" }, heading, actions && h("div", { class: "actions" }, actions));
  return h("section", { class: "section", id, "data-key": id ?? title }, header, ...children);
}

/**
 * A row of key numbers.
 * @param {Children[]} items results of {@link stat}
 */
export function stats(...items) {
  return h("dl", { class: "stats" }, ...items);
}

/**
 * @param {string} label
 * @param {Children} value
 * @param {Tone} [tone]
 * @param {Children} [detail]
 */
export function stat(label, value, tone = "neutral", detail) {
  return h(
    "div",
    { class: `stat tone-${tone}` },
    h("dt", null, label),
    h("dd", { class: "stat-value" }, value),
    detail && h("dd", { class: "stat-detail" }, detail),
  );
}

/**
 * @param {Children} text
 * @param {Tone} [tone]
 * @param {string} [hint] a tooltip
 */
export function badge(text, tone = "neutral", hint) {
  return h("span", { class: `badge tone-${tone}`, title: hint }, text);
}

/**
 * @param {Tone} tone
 * @param {Children[]} children
 */
export function callout(tone, ...children) {
  return h("div", { class: `callout tone-${tone}`, "data-key": tone }, icon(TONE_ICONS[tone]), h("div", null, ...children));
}

/**
 * A wrapping row of chips, followed by the number of omitted items.
 * @param {HTMLElement[]} items
 * @param {number} [total]
 */
export function chips(items, total = items.length) {
  const omitted = total - items.length;
  return h("span", { class: "chips" }, items, omitted > 0 && h("small", null, `+${formatNumber(omitted)} more`));
}

/** @param {(Children[] | false | null | undefined)[]} entries pairs of a term and its value */
export function definitionList(entries) {
  const items = entries.map((entry) => entry && [h("dt", null, entry[0]), h("dd", null, entry[1])]);
  return h("dl", { class: "definitions" }, items);
}

/**
 * Links to the parts of a view.
 * @param {string} label
 * @param {{ label: Children, href: string, isCurrent: boolean }[]} items
 */
export function tabs(label, items) {
  const links = items.map((tab) => h("a", { href: tab.href, "aria-current": tab.isCurrent && "page" }, tab.label));
  return h("nav", { class: "tabs", "aria-label": label }, links);
}

/**
 * Renders the parts of `text` between backticks as code.
 * @param {string} text
 */
export function prose(text) {
  return text.split(/`([^`]+)`/).map((part, index) => (index % 2 === 1 ? h("code", null, part) : part));
}

/**
 * @param {string} label
 * @param {() => string | Promise<string>} text
 */
export function copyButton(label, text) {
  const onclick = async (/** @type {Event} */ event) => {
    const button = /** @type {HTMLElement} */ (event.currentTarget);
    try {
      await copyText(await text(), button);
      showToast("Copied to the clipboard");
    } catch (error) {
      showToast(`Could not copy: ${error instanceof Error ? error.message : error}`);
    }
  };
  return h("button", { type: "button", class: "small", onclick }, icon("copy"), label);
}

/**
 * @param {string} text
 * @param {HTMLElement} button
 */
async function copyText(text, button) {
  try {
    await navigator.clipboard.writeText(text);
  } catch {
    // The clipboard API needs HTTPS or localhost. The older command also works over plain HTTP.
    const buffer = h("textarea", { class: "visually-hidden" });
    buffer.value = text;
    button.after(buffer);
    buffer.select();
    const isCopied = document.execCommand("copy");
    buffer.remove();
    button.focus();
    if (!isCopied) throw new Error("the browser denies access to the clipboard. Select the text and press Ctrl+C.");
  }
}

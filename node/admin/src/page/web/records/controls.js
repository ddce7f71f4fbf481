/**
 * The buttons of the record browser.
 * @module
 */

import { h } from "../lib/dom.js";
import { icon } from "../ui/icon.js";

/**
 * @param {import("../lib/dom.js").Child | import("../lib/dom.js").Child[]} label
 * @param {() => unknown} onclick
 * @param {import("../lib/dom.js").Props} [props]
 */
export function button(label, onclick, props = {}) {
  return h("button", { type: "button", onclick, ...props }, label);
}

/**
 * A button whose label is only a tooltip and an accessible name.
 * @param {Parameters<typeof icon>[0]} name
 * @param {string} label
 * @param {() => unknown} onclick
 */
export function iconButton(name, label, onclick) {
  return button(icon(name), onclick, { class: "ghost small", title: label, "aria-label": label });
}

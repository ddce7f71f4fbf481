/**
 * Decorative icons. A control that has only an icon needs an `aria-label`.
 * @module
 */

import { svg } from "../lib/dom.js";
import { ICONS } from "../vendor/lucide.js";

/** @param {string} name a key of {@link ICONS} */
export function icon(name) {
  const shapes = ICONS[name].map(([tag, attributes]) => svg(tag, attributes));
  return svg("svg", { class: "icon", viewBox: "0 0 24 24", "aria-hidden": "true" }, shapes);
}

/**
 * Who gets in at which port of the node that serves the page.
 * @module
 */

import { h } from "./dom.js";

/** @typedef {{ port: string, address: string, has_tls: boolean, who: string, rights: string }} Door */

/** @param {Door} door */
function row(door) {
  const cells = [door.address, door.has_tls ? "yes" : "no", door.who, door.rights];
  return h("tr", { "data-key": door.port }, h("th", { scope: "row" }, door.port), cells.map((text) => h("td", null, text)));
}

/** @param {{ doors: Door[], warnings: string[] }} table */
export function doors(table) {
  const headings = ["Listener", "Address", "TLS", "Who can connect", "Permissions"];
  return h(
    "section",
    { id: "doors" },
    h("h2", null, "Listeners of this node"),
    table.warnings.map((warning) => h("p", { class: "problem" }, warning)),
    h(
      "div",
      { class: "wide" },
      h("table", null, h("thead", null, h("tr", null, headings.map((text) => h("th", { scope: "col" }, text)))), h("tbody", null, table.doors.map(row))),
    ),
  );
}

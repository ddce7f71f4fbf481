/**
 * The header, the sidebar and the title of the browser's tab.
 * @module
 */

import { elementById, h, render } from "../lib/dom.js";
import { formatClock } from "../lib/format.js";
import { readOnlyReason } from "../lib/permissions.js";
import { clusterName, session } from "../lib/session.js";
import { callout, definitionList, prose } from "../ui/components.js";
import { clusterBadge, openMessage } from "../ui/dialog.js";
import { icon } from "../ui/icon.js";
import { openFinder } from "./finder.js";
import { accountControls } from "./login.js";
import { NAVIGATION } from "./routes.js";
import { applyClusterColor, currentTheme, cycleTheme, restoreTheme } from "./theme.js";

const menuButton = elementById("menu");

let viewTitle = "";
/** @type {string | null} */
let currentPath = null;
/** @type {Date | null} */
let disconnectedSince = null;

export function initFrame() {
  restoreTheme();
  render(menuButton, icon("menu"));
  menuButton.onclick = () => (menuButton.ariaExpanded = String(menuButton.ariaExpanded !== "true"));
  elementById("content").addEventListener("click", closeMenu);
  document.addEventListener("keydown", (event) => event.key === "Escape" && closeMenu());
  render(elementById("find"), icon("search"), h("span", null, "Find a topic or group"), h("kbd", null, "/"));
  elementById("find").onclick = openFinder;
  elementById("skip").onclick = () => elementById("main").focus();
}

/**
 * @param {string} title of the current view
 * @param {string | null} path of the navigation entry to highlight
 */
export function setLocation(title, path) {
  viewTitle = title;
  currentPath = path;
  renderFrame();
}

/** @param {"connected" | "disconnected"} state */
export function setConnection(state) {
  disconnectedSince = state === "connected" ? null : (disconnectedSince ?? new Date());
  const time = disconnectedSince && formatClock(disconnectedSince.getTime());
  const text = `The node has not responded since ${time}, so the data below may be out of date. Reconnecting…`;
  render(elementById("connection-alert"), time && callout("danger", text));
  document.body.classList.toggle("is-disconnected", state === "disconnected");
  renderFrame();
}

export function renderFrame() {
  // A narrow tab shows only the start of its title, so a configured name comes first.
  const titleParts = session.cluster.name ? [clusterName(), viewTitle] : [viewTitle, clusterName()];
  document.title = [...titleParts, "Highwater"].join(" · ");
  applyClusterColor(session.cluster.color);
  const label = h("span", { class: "muted optional" }, "Cluster");
  render(elementById("cluster"), label, clusterBadge(), session.id >= 0 && readOnlyButton());
  render(elementById("navigation"), NAVIGATION.map(navigationLink));
  const switchTheme = () => {
    cycleTheme();
    renderFrame();
  };
  render(
    elementById("sidebar-footer"),
    h("div", { id: "account", class: "actions" }, accountControls()),
    h("p", { id: "connection", class: "muted" }, disconnectedSince ? "Disconnected" : `Connected to node ${session.id}`),
    h("button", { id: "theme", class: "ghost small", onclick: switchTheme }, icon("sun-moon"), `Theme: ${currentTheme()}`),
    h("button", { class: "ghost small", onclick: openAbout }, icon("info"), "About"),
  );
}

function closeMenu() {
  menuButton.ariaExpanded = "false";
}

/** @param {(typeof NAVIGATION)[number]} route */
function navigationLink(route) {
  const props = { href: `#/${route.path}`, "aria-current": route.path === currentPath && "page", onclick: closeMenu };
  return h("a", props, icon(route.icon), route.title);
}

function readOnlyButton() {
  const reason = readOnlyReason();
  if (reason === null) return null;
  const onclick = () => openMessage("Read-only", callout("info", prose(reason)));
  const props = { id: "read-only", class: "small", "aria-label": "Read-only", onclick };
  return h("button", props, icon("lock"), h("span", { class: "optional" }, "Read-only"));
}

function openAbout() {
  const licenseLink = (/** @type {string} */ name) =>
    h("a", { href: `page/vendor/${name.toLowerCase()}-license.txt`, target: "_blank" }, name);
  const details = definitionList([
    ["Version", session.version],
    ["Cluster ID", session.cluster.id ?? "unknown"],
    ["Bootstrap server", session.bootstrap ?? "unknown"],
    ["Name and colour", prose("Set `highwater.cluster.name` and `highwater.cluster.color`.")],
    ["Shortcuts", prose(`\`/\` finds a topic or group. \`1\` to \`${NAVIGATION.length}\` open the views.`)],
    ["Licences", h("p", null, licenseLink("Inter"), ", ", licenseLink("Lucide"))],
  ]);
  openMessage("About Highwater", details);
}

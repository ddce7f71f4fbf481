/**
 * The entry point: loads the session, renders the shell, and opens the view that the URL names.
 *
 * - `lib/` has the API client and helpers without a design of their own.
 * - `ui/` has the components, and `styles/` their style sheets and the design tokens.
 * - `shell/` has the routes and everything around a view.
 * - `views/`, `records/` and `overview.js` have the views, and `actions/` the dialogs that change the cluster.
 * @module
 */

import { apiEvents, useWorkerOf } from "./lib/api.js";
import { elementById, h, render } from "./lib/dom.js";
import { refreshSession, session } from "./lib/session.js";
import { openFinder } from "./shell/finder.js";
import { initFrame, renderFrame, setConnection, setLocation } from "./shell/frame.js";
import { loginView } from "./shell/login.js";
import { NAVIGATION, resolveRoute } from "./shell/routes.js";
import { errorState, loadingState } from "./ui/states.js";

const RETRY_MS = 2000;

const main = elementById("main");
let closeView = () => {};
let needsLogin = false;

/** Closes the current view. Each view gets a new container, so a late response cannot render into its successor. */
function replaceContainer() {
  closeView();
  closeView = () => {};
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  const container = h("div", { class: "stack" });
  main.replaceChildren(container);
  return container;
}

function openView() {
  const container = replaceContainer();
  const { route, name, params } = resolveRoute(location.hash);
  setLocation(name || route.title, route.parent ?? route.path);
  closeView = route.open(container, name, params) ?? closeView;
}

function handleNavigation() {
  if (needsLogin) return;
  const wasOnTab = document.activeElement?.matches(".tabs a");
  openView();
  window.scrollTo(0, 0);
  const currentTab = main.querySelector(".tabs [aria-current]");
  if (wasOnTab && currentTab instanceof HTMLElement) currentTab.focus();
  if (!main.contains(document.activeElement)) main.focus({ preventScroll: true });
  // A view without a stream receives no `connected` event, so this response also clears the alert.
  refreshSession().then(() => setConnection("connected"), () => {});
}

/** Leaves the URL unchanged, so that its view opens after the login. */
function showLogin() {
  if (needsLogin) return;
  needsLogin = true;
  document.body.classList.add("needs-login");
  setConnection("connected");
  setLocation("Log in", null);
  replaceContainer().append(loginView(renderFrame));
}

/** Picks up a renamed cluster, another node behind the same address, or an expired session. Views report failures. */
function updateSession() {
  refreshSession().then(renderFrame, () => {});
}

/** @param {KeyboardEvent} event */
function handleShortcut(event) {
  const isTyping = event.target instanceof HTMLElement && event.target.matches("input, textarea, select");
  const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
  if (isTyping || hasModifier || needsLogin || document.querySelector("dialog[open]")) return;
  const route = NAVIGATION[Number(event.key) - 1];
  if (route) {
    location.hash = `#/${route.path}`;
  } else if (event.key === "/") {
    event.preventDefault();
    openFinder();
  }
}

/** Views depend on the session's permissions, so none opens before the node has responded. */
async function start() {
  try {
    await refreshSession();
  } catch (error) {
    if (needsLogin) return;
    render(main, errorState(error));
    window.setTimeout(start, RETRY_MS);
    return;
  }
  if (session.user) useWorkerOf(session.user);
  window.addEventListener("hashchange", handleNavigation);
  openView();
}

for (const state of /** @type {const} */ (["connected", "disconnected"])) {
  apiEvents.addEventListener(state, () => {
    if (needsLogin) return;
    setConnection(state);
    updateSession();
  });
}
apiEvents.addEventListener("loginrequired", showLogin);
document.addEventListener("keydown", handleShortcut);
initFrame();
render(main, loadingState());
start();

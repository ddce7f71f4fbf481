/**
 * The frame around the views: navigation, search, and whether the node answers.
 * @module
 */

import { openAccess } from "./access.js";
import { about, introduce } from "./command.js";
import { h, show } from "./dom.js";
import { ask, followAs, onLoginNeeded, onState } from "./live.js";
import { account, loginForm } from "./login.js";
import { openGroup } from "./group.js";
import { openGroups } from "./groups.js";
import { openLetters } from "./letters.js";
import { openMessages } from "./messages.js";
import { openMirrors } from "./mirrors.js";
import { openOverview } from "./overview.js";
import { openSchemas } from "./schemas.js";
import { openSubject } from "./subject.js";
import { openTopic } from "./topic.js";
import { openTopics } from "./topics.js";
import { openTransactions } from "./transactions.js";

/**
 * Shows a view in an element, and returns what ends it.
 * @typedef {(main: HTMLElement, name: string, params: URLSearchParams) => () => void} Open
 */

/** @type {Record<string, { label?: string, open: Open }>} */
const VIEWS = {
  "": { label: "Overview", open: openOverview },
  topics: { label: "Topics", open: openTopics },
  messages: { label: "Messages", open: openMessages },
  groups: { label: "Groups", open: openGroups },
  transactions: { label: "Transactions", open: openTransactions },
  schemas: { label: "Schemas", open: openSchemas },
  mirrors: { label: "Mirrors", open: openMirrors },
  access: { label: "Access", open: openAccess },
  topic: { open: openTopic },
  group: { open: openGroup },
  letters: { open: openLetters },
  subject: { open: openSubject },
};
/** Which entry of the navigation a view without one belongs to. */
const PARENTS = /** @type {Record<string, string>} */ ({ topic: "topics", group: "groups", letters: "groups", subject: "schemas" });

const main = /** @type {HTMLElement} */ (document.querySelector("main"));
const nav = /** @type {HTMLElement} */ (document.querySelector("nav"));
const state = /** @type {HTMLElement} */ (document.querySelector("#state"));
const finder = /** @type {HTMLDialogElement} */ (document.querySelector("#finder"));
const findInput = /** @type {HTMLInputElement} */ (finder.querySelector("input"));
const found = /** @type {HTMLElement} */ (finder.querySelector("ul"));

let close = () => {};
let needsLogin = false;

function leaveView() {
  close();
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  main.replaceChildren();
}

/** The address stays, so that its view opens after the login. */
function showLogin() {
  if (needsLogin) return;
  needsLogin = true;
  leaveView();
  document.body.className = "needs-login";
  main.append(h("section", { class: "card" }, h("h1", null, "Log in"), h("p", { class: "quiet" }, "You see and change what your ACLs allow."), loginForm()));
}

/** Shows the view that the address names: `#/topic/orders?from=3`. */
function route() {
  if (needsLogin) return;
  const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
  const [kind, ...rest] = path.split("/");
  const view = VIEWS[kind] ?? VIEWS[""];
  const name = decodeURIComponent(rest.join("/"));
  leaveView();
  document.title = `${name || (view.label ?? "Highwater")} · Highwater`;
  const here = PARENTS[kind] ?? kind;
  show(
    nav,
    Object.entries(VIEWS)
      .filter(([, { label }]) => label)
      .map(([key, { label }]) => h("a", { href: `#/${key}`, "aria-current": key === here ? "page" : null }, label)),
  );
  close = view.open(main, name, new URLSearchParams(query));
}

let finding = 0;

async function find() {
  const [text, turn] = [findInput.value.trim(), ++finding];
  const params = { find: text, count: 8 };
  const [topics, groups] = await Promise.all([ask("topics", params), ask("groups", params)]);
  // A later letter may have been answered first.
  if (turn !== finding) return;
  const entry = (/** @type {string} */ kind, /** @type {string} */ name) =>
    h("li", null, h("a", { href: `#/${kind}/${encodeURIComponent(name)}`, onclick: () => finder.close() }, h("span", { class: "quiet" }, kind), " ", name));
  const entries = [
    ...topics.topics.map((/** @type {{ name: string }} */ topic) => entry("topic", topic.name)),
    ...groups.groups.map((/** @type {{ group: string }} */ group) => entry("group", group.group)),
  ];
  show(found, entries.length > 0 ? entries : h("li", { class: "quiet" }, "nothing of that name"));
}

function openFinder() {
  findInput.value = "";
  finder.showModal();
  find().catch(() => {});
}

findInput.addEventListener("input", () => find().catch(() => {}));
finder.addEventListener("keydown", (event) => {
  const links = [...found.querySelectorAll("a")];
  const at = links.indexOf(/** @type {HTMLAnchorElement} */ (document.activeElement));
  if (event.key === "ArrowDown") links[Math.min(at + 1, links.length - 1)]?.focus();
  else if (event.key === "ArrowUp") (at > 0 ? links[at - 1] : findInput).focus();
  else if (event.key === "Enter" && at < 0) links[0]?.click();
  else return;
  event.preventDefault();
});
// A click beside it closes it.
finder.addEventListener("click", (event) => event.target === finder && finder.close());
document.querySelector("#find")?.addEventListener("click", openFinder);
document.addEventListener("keydown", (event) => {
  const isTyping = event.target instanceof HTMLElement && event.target.matches("input, textarea, select");
  if (isTyping || event.ctrlKey || event.metaKey || event.altKey || needsLogin || document.querySelector("dialog[open]")) return;
  if (event.key === "/") {
    event.preventDefault();
    openFinder();
  } else if (/^[1-8]$/.test(event.key)) {
    location.hash = `#/${Object.keys(VIEWS)[Number(event.key) - 1]}`;
  }
});

/** @param {"live" | "waiting"} is */
function tellState(is) {
  if (needsLogin) return;
  // A stream also ends with its session. Then this question brings the form.
  if (is === "waiting") introduce().catch(() => {});
  if (is === state.className) return;
  state.className = is;
  state.textContent = is === "live" ? `node ${about.id}` : `no answer since ${new Date().toLocaleTimeString("en-GB")}`;
  // What is shown is how things were then.
  document.body.classList.toggle("is-old", is !== "live");
}

onState(tellState);
onLoginNeeded(showLogin);
await introduce().then(() => tellState("live"), () => {});
if (about.user) followAs(about.user);
document.querySelector("#account")?.append(...account());
window.addEventListener("hashchange", route);
route();

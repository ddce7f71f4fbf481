/**
 * The cluster's users and ACLs.
 * @module
 */

import { lacks } from "./action.js";
import { command } from "./command.js";
import { h, show } from "./dom.js";
import { number } from "./format.js";
import { ask } from "./live.js";
import { problem, prose, table } from "./parts.js";

const ROWS_MAX = 500;

/** @typedef {(string | HTMLElement)[]} Row */

/**
 * @param {{ user: string, mechanisms: string[] }} user
 * @returns {Row}
 */
const userRow = ({ user, mechanisms }) => [user, mechanisms.join(", ")];

/**
 * @param {Record<string, string>} rule
 * @returns {Row}
 */
function ruleRow(rule) {
  const permission = h("span", { class: rule.permission === "allow" ? "tag good" : "tag bad" }, rule.permission);
  return [rule.principal, permission, rule.operation, rule.resource_type, rule.name, rule.pattern, rule.host];
}

/**
 * A table of the rows that have the text of `find`.
 * @param {HTMLInputElement} find
 * @param {string[]} headings
 * @param {Promise<Row[]>} asked
 * @param {string} none what stands there if there are no rows at all
 */
function listing(find, headings, asked, none) {
  const content = h("div", null, h("p", { class: "quiet" }, "Asking the controller…"));
  const draw = (/** @type {Row[]} */ rows) => {
    const sought = find.value.trim().toLowerCase();
    const found = rows.filter((row) => row.some((cell) => (typeof cell === "string" ? cell : cell.textContent).toLowerCase().includes(sought)));
    if (found.length === 0) content.replaceChildren(h("p", { class: "quiet" }, prose(rows.length === 0 ? none : "None has this text.")));
    else content.replaceChildren(table(headings, found.slice(0, ROWS_MAX)));
    if (found.length > ROWS_MAX) content.append(h("p", { class: "quiet" }, `${number(found.length - ROWS_MAX)} more: type a part of a name to find them.`));
  };
  const begin = (/** @type {Row[]} */ rows) => {
    find.addEventListener("input", () => draw(rows));
    draw(rows);
  };
  asked.then(begin, (error) => show(content, refusal(error)));
  return content;
}

/** @param {Error} error with the name of the broker's code */
function refusal(error) {
  if (error.message.includes("CLUSTER_AUTHORIZATION_FAILED")) return h("p", { class: "callout" }, prose(lacks("the describe permission on the cluster")));
  if (!error.message.includes("SECURITY_DISABLED")) return problem(error);
  return h("p", { class: "quiet" }, prose("ACLs are off, so whoever can connect may do everything. `highwater secure --help` shows how to change that."));
}

/** @type {import("./main.js").Open} */
export function openAccess(main) {
  const find = h("input", { type: "search", placeholder: "Part of a name", "aria-label": "Part of a name" });
  const users = ask("users").then((answer) => answer.users.map(userRow));
  const rules = ask("acls").then((answer) => answer.rules.map(ruleRow));
  const noUsers = "There are no users of SCRAM; `highwater user add NAME` adds one. Users of PLAIN, OAuth and certificates are not listed.";
  const ruleHeadings = ["Principal", "Permission", "Operation", "Resource", "Name", "Pattern", "Host"];
  main.append(
    h("div", { class: "tools" }, h("h1", null, "Users and ACLs"), find),
    h("section", { id: "users" }, h("h2", null, "Users"), listing(find, ["User", "Mechanisms"], users, noUsers), command("user", "list")),
    h("section", { id: "acls" }, h("h2", null, "ACLs"), listing(find, ruleHeadings, rules, "There are no rules; `highwater acl allow` adds one."), command("acl", "list")),
  );
  return () => {};
}

/**
 * The cluster's users and ACLs, and the listeners of this node.
 * @module
 */

import { getJson } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { missingPermissionMessage } from "../lib/permissions.js";
import { session } from "../lib/session.js";
import { command } from "../ui/command.js";
import { badge, callout, pageHeader, prose, section } from "../ui/components.js";
import { emptyState, forbiddenState, renderAsync } from "../ui/states.js";
import { dataTable } from "../ui/table.js";

/** @type {import("../ui/table.js").Column[]} */
const USER_COLUMNS = [
  { title: "User", kind: "name", value: (row) => row.user },
  { title: "Mechanisms", kind: "text", value: (row) => row.mechanisms.join(", ") },
];

/** @type {import("../ui/table.js").Column[]} */
const ACL_COLUMNS = [
  { title: "Principal", kind: "name", value: (acl) => acl.principal },
  {
    title: "Permission",
    value: (acl) => acl.permission,
    cell: (acl) => badge(acl.permission, acl.permission === "allow" ? "success" : "danger"),
  },
  { title: "Operation", value: (acl) => acl.operation },
  { title: "Resource type", value: (acl) => acl.resource_type },
  { title: "Resource name", kind: "text", value: (acl) => acl.name },
  { title: "Pattern", value: (acl) => acl.pattern },
  { title: "Host", value: (acl) => acl.host },
];

/** @type {import("../ui/table.js").Column[]} */
const LISTENER_COLUMNS = [
  { title: "Listener", kind: "name", value: (listener) => listener.port },
  { title: "Address", value: (listener) => listener.address },
  { title: "TLS", cell: (listener) => (listener.has_tls ? badge("On", "success") : badge("Off")) },
  { title: "Who can connect", kind: "text", value: (listener) => listener.who },
  { title: "Permissions", kind: "text", value: (listener) => listener.rights },
];

/** @type {import("../shell/routes.js").OpenView} */
export function openAccess(container) {
  const description = "SCRAM users only. PLAIN, OAuth and certificate users are not listed.";
  container.append(
    pageHeader({ title: "Access" }),
    section({ title: "Users", id: "users", description }, load("users", userTable), command("user", "list")),
    section({ title: "ACLs", id: "acls" }, load("acls", aclTable), command("acl", "list")),
    section({ title: "Listeners of this node", id: "listeners" }, load("doors", listenerTable)),
  );
}

/**
 * @param {string} path
 * @param {(response: any) => import("../lib/dom.js").Children} view
 */
function load(path, view) {
  const content = h("div", { class: "stack" });
  renderAsync(content, () => getJson(path).then(view, explainBrokerError), (children) => children);
  return content;
}

/**
 * Returns the state for an expected error code of the broker, and rethrows any other error.
 * @param {Error} error
 */
function explainBrokerError(error) {
  if (error.message.includes("CLUSTER_AUTHORIZATION_FAILED")) return clusterForbidden();
  if (!error.message.includes("SECURITY_DISABLED")) throw error;
  return emptyState("ACLs are off", "Anyone who can connect has full access. See `highwater secure --help`.");
}

function clusterForbidden() {
  return forbiddenState(missingPermissionMessage("the describe permission on the cluster"));
}

/** @param {any} response */
function userTable({ users: rows }) {
  const empty = emptyState("No SCRAM users", "Add one with `highwater user add NAME`.");
  return dataTable({ label: "Users", columns: USER_COLUMNS, rows, filter: rows.length > 0 && "Filter users", empty });
}

/** @param {any} response */
function aclTable({ rules: rows }) {
  const empty = emptyState("No ACLs", "Add one with `highwater acl allow`.");
  return dataTable({ label: "ACLs", columns: ACL_COLUMNS, rows, filter: rows.length > 0 && "Filter ACLs", empty });
}

/** @param {{ doors: any[], warnings: string[] }} response */
function listenerTable({ doors: rows, warnings }) {
  if (rows.length === 0 && session.user && !session.may.see_cluster) return clusterForbidden();
  const table = dataTable({ label: "Listeners", columns: LISTENER_COLUMNS, rows });
  return [warnings.map((warning) => callout("warning", prose(warning))), table];
}

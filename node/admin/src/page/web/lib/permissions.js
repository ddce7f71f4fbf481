/**
 * Predicts whether the node would allow an action, so that the UI can explain a denial in advance. The node still
 * authorizes every request.
 * @module
 */

import { getJson } from "./api.js";
import { session } from "./session.js";

/**
 * @typedef {object} Permission
 * @property {string} operation as `highwater acl` spells it
 * @property {"topic" | "group" | "subject"} resource
 * @property {string} name empty for a resource that the action creates
 * @property {string} [key] the key in the node's `may` object, if it differs from the operation
 */

/** Explains how to enable actions. Returns `null` if they are enabled. */
export function readOnlyReason() {
  if (session.may_write) return null;
  const remedy = "To enable actions, start the node with `--admin-write` or set `highwater.admin.write=true`.";
  return `This web UI is read-only. ${remedy}${session.may_log_in ? " Or log in as a user whose ACLs allow them." : ""}`;
}

/** @param {string} permission such as "the read permission on topic orders" */
export function missingPermissionMessage(permission) {
  return `${session.user} lacks ${permission}. An administrator can grant it with \`highwater acl allow\`.`;
}

/**
 * Explains why an action is unavailable. Returns `null` if it is available.
 * @param {Permission[]} permissions
 * @returns {Promise<string | null>}
 */
export async function denialReason(permissions) {
  if (!session.may_write) return readOnlyReason();
  const registry = session.schema_registry;
  if (registry && permissions.some(({ resource }) => resource === "subject")) {
    return `The web UI only reads the registry at ${registry}. Change it with \`highwater schema\` and your own login.`;
  }
  if (!session.user) return null;
  // If a lookup fails, leave the decision to the node.
  const results = await Promise.all(permissions.map((permission) => describeIfMissing(permission).catch(() => null)));
  const missing = results.find((result) => result !== null);
  return missing ? missingPermissionMessage(missing) : null;
}

/** @param {Permission} permission */
async function describeIfMissing({ operation, resource, name, key = operation.replace("-", "_") }) {
  if (operation === "create") {
    const { may } = await getJson("about");
    return may.create_topic ? null : "the create permission on the cluster or on any topic";
  }
  if (resource === "subject") {
    if (name === "") return null;
    const may = await getJson("may", { subject: name });
    return may[key] ? null : `the ${operation} permission on the topic of subject ${name}`;
  }
  const { may } = await getJson(resource, { name, count: 1 });
  return may[key] ? null : `the ${operation} permission on ${resource} ${name}`;
}

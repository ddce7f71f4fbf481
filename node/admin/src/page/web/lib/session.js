/**
 * The cluster, the node that serves the web UI, and the current user.
 * @module
 */

import { getJson } from "./api.js";

/** @typedef {{ name: string | null, color: string | null, id: string | null }} ClusterIdentity */

/** The latest response of `api/about`. */
export const session = {
  /** The node's id, or -1 until the node has responded. */
  id: -1,
  version: "",
  cluster: /** @type {ClusterIdentity} */ ({ name: null, color: null, id: null }),
  bootstrap: /** @type {string | null} */ (null),
  schema_registry: /** @type {string | null} */ (null),
  /** `null` if no ACLs apply: on an open cluster, and with the admin password. */
  user: /** @type {string | null} */ (null),
  may_write: false,
  may_log_in: false,
  may_log_out: false,
  may: { create_topic: false, see_cluster: false },
};

export async function refreshSession() {
  Object.assign(session, await getJson("about"));
}

/** The name that the operator gave the cluster, or else the best available identifier. */
export function clusterName() {
  return session.cluster.name ?? session.cluster.id ?? location.host;
}

/**
 * Maps URL fragments such as `#/topic/orders?tab=partitions` to views. Released paths must keep working.
 * @module
 */

import { h } from "../lib/dom.js";
import { topicUrl } from "../lib/links.js";
import { openOverview } from "../overview.js";
import { pageHeader } from "../ui/components.js";
import { emptyState } from "../ui/states.js";
import { openAccess } from "../views/access.js";
import { openDeadLetters } from "../views/dead-letters.js";
import { openGroup } from "../views/group.js";
import { openGroups } from "../views/groups.js";
import { openMirrors } from "../views/mirrors.js";
import { openSchemas } from "../views/schemas.js";
import { openSubject } from "../views/subject.js";
import { openTopic } from "../views/topic.js";
import { openTopics } from "../views/topics.js";
import { openTransactions } from "../views/transactions.js";

/**
 * Renders a view into `container`. A live view returns a function that stops its updates.
 * @typedef {(container: HTMLElement, name: string, params: URLSearchParams) => (() => void) | void} OpenView
 */

/** @typedef {{ path: string, title: string, open: OpenView, parent?: string }} Route */

/** @type {(Route & { icon: string })[]} */
export const NAVIGATION = [
  { path: "", title: "Overview", icon: "layout-dashboard", open: openOverview },
  { path: "topics", title: "Topics", icon: "layers", open: openTopics },
  { path: "groups", title: "Consumer groups", icon: "users", open: openGroups },
  { path: "schemas", title: "Schemas", icon: "braces", open: openSchemas },
  { path: "transactions", title: "Transactions", icon: "arrow-left-right", open: openTransactions },
  { path: "mirrors", title: "Mirrors", icon: "copy", open: openMirrors },
  { path: "access", title: "Access", icon: "shield", open: openAccess },
];

/** @type {Route[]} */
const ROUTES = [
  ...NAVIGATION,
  { path: "topic", title: "Topic", parent: "topics", open: openTopic },
  { path: "messages", title: "Records", parent: "topics", open: redirectToRecords },
  { path: "group", title: "Group", parent: "groups", open: openGroup },
  { path: "letters", title: "Dead letters", parent: "groups", open: openDeadLetters },
  { path: "subject", title: "Subject", parent: "schemas", open: openSubject },
];

/** @type {Route} */
const NOT_FOUND = { path: "not-found", title: "Not found", open: openNotFound };

/** @param {string} hash */
export function resolveRoute(hash) {
  const [, path, name, query] = /^#?\/?([^/?]*)\/?([^?]*)(.*)$/.exec(hash) ?? [];
  const params = new URLSearchParams(query);
  try {
    return { route: ROUTES.find((route) => route.path === path) ?? NOT_FOUND, name: decodeURIComponent(name), params };
  } catch {
    // The name has an invalid percent escape.
    return { route: NOT_FOUND, name: "", params };
  }
}

/**
 * Earlier releases listed records at `#/messages?topic=NAME`.
 * @type {OpenView}
 */
function redirectToRecords(_container, _name, params) {
  const topic = params.get("topic");
  params.delete("topic");
  location.replace(topic ? topicUrl(topic, params) : "#/topics");
}

/** @type {OpenView} */
function openNotFound(container) {
  const home = h("a", { class: "button", href: "#/" }, "Go to the Overview");
  container.append(pageHeader({ title: "Not found" }), emptyState("No view has this URL", "Check the link.", home));
}

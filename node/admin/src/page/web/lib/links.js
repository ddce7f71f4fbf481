/**
 * The URLs of views. All are fragments, so they work under any path prefix.
 * @module
 */

import { queryString } from "./api.js";
import { h } from "./dom.js";

/** @typedef {import("./api.js").Params | URLSearchParams} Params */

/**
 * @param {string} path
 * @param {Params} params
 */
function withParams(path, params) {
  const query = params instanceof URLSearchParams ? params.toString() : queryString(params);
  return query ? `${path}?${query}` : path;
}

/**
 * @param {string} topic
 * @param {Params} [params]
 */
export function topicUrl(topic, params = {}) {
  return withParams(`#/topic/${encodeURIComponent(topic)}`, params);
}

/** @param {string} group */
export function groupUrl(group) {
  return `#/group/${encodeURIComponent(group)}`;
}

/**
 * @param {string} subject
 * @param {number | string} [version]
 * @param {number | string} [earlier] the version to compare with
 */
export function subjectUrl(subject, version, earlier) {
  return withParams(`#/subject/${encodeURIComponent(subject)}`, { version, earlier });
}

/**
 * @param {string} topic
 * @param {string} [group]
 */
export function deadLettersUrl(topic, group) {
  return withParams(`#/letters/${encodeURIComponent(topic)}`, { group });
}

/** @param {string} topic */
export function topicLink(topic) {
  return h("a", { href: topicUrl(topic) }, topic);
}

/** @param {string} group */
export function groupLink(group) {
  return h("a", { href: groupUrl(group) }, group);
}

/** @param {string} subject */
export function subjectLink(subject) {
  return h("a", { href: subjectUrl(subject) }, subject);
}

/**
 * Opens the view at `hash`, or reloads it if it is the current one.
 * @param {string} hash
 */
export function navigate(hash) {
  if (location.hash === hash) window.dispatchEvent(new Event("hashchange"));
  else location.hash = hash;
}

/**
 * Stores the view's state in the URL, without reopening the view or adding a history entry.
 * @param {Params} params
 */
export function replaceParams(params) {
  history.replaceState(null, "", withParams(location.hash.split("?")[0] || "#/", params));
}

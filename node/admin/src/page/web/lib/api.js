/**
 * The client of the node's JSON API: single requests, and subscriptions to live views.
 * @module
 */

import { parseExact } from "../json.js";
import { REPEAT_MS, serve } from "../stream.js";

/** @typedef {Record<string, string | number | bigint | boolean | undefined>} Params */

/**
 * @typedef {object} Subscription
 * @property {string} url the view's URL, relative to `api/`
 * @property {() => string} resumeUrl the URL that continues after the last update
 * @property {(update: any) => void} onUpdate
 * @property {(error: ApiError) => void} onError
 */

/** Relative to this script, because a proxy may serve the web UI under any path. */
const API_ROOT = new URL("../../api/", import.meta.url);

/** Dispatches `connected`, `disconnected` and `loginrequired`. */
export const apiEvents = new EventTarget();

/** @type {Set<Subscription>} */
const subscriptions = new Set();
/** @type {MessagePort | undefined} */
let workerPort;
let workerName = "views 1";
let isSyncScheduled = false;

/** An error that the node or a proxy reported. */
export class ApiError extends Error {
  /**
   * @param {string} message
   * @param {number} [status] the HTTP status, if known
   */
  constructor(message, status) {
    super(message);
    this.status = status;
  }

  get isForbidden() {
    return this.status === 403;
  }
}

/**
 * Sends a request and parses the response. Integers beyond 2^53 become `bigint`.
 * @param {string} path
 * @param {Params} [params]
 * @param {RequestInit} [init]
 * @returns {Promise<any>}
 */
export async function getJson(path, params = {}, init = {}) {
  const response = await request(path, params, init);
  return parseExact(await response.text());
}

/**
 * @param {string} path
 * @param {object | string} body a string must already be JSON
 * @param {Params} [params]
 */
export function postJson(path, body, params = {}) {
  const json = typeof body === "string" ? body : JSON.stringify(body);
  return getJson(path, params, { method: "POST", headers: { "Content-Type": "application/json" }, body: json });
}

/**
 * Sends a request. Throws an {@link ApiError} for an error status, and a `TypeError` if no response arrives.
 * @param {string} path
 * @param {Params} params
 * @param {RequestInit} [init]
 */
export async function request(path, params, init = {}) {
  // Scripts of other origins cannot set this header, so it protects against request forgery.
  const headers = { ...init.headers, "Highwater-Page": "1" };
  const response = await fetch(new URL(relativeUrl(path, params), API_ROOT), { ...init, headers });
  if (response.ok) return response;
  // A proxy's error page is not JSON.
  const body = await response.json().catch(() => null);
  if (body?.login) apiEvents.dispatchEvent(new Event("loginrequired"));
  throw new ApiError(body?.error ?? `HTTP ${response.status} ${response.statusText}`, response.status);
}

/**
 * Delivers each update of a live view. The subscription continues after an error.
 * @param {string} path
 * @param {Params} params
 * @param {Subscription["onUpdate"]} onUpdate
 * @param {Subscription["onError"]} onError
 * @returns {() => void} unsubscribes
 */
export function subscribe(path, params, onUpdate, onError) {
  let cursor = params.at;
  /** @type {Subscription} */
  const subscription = {
    url: relativeUrl(path, params),
    resumeUrl: () => relativeUrl(path, { ...params, at: cursor }),
    onUpdate: (update) => {
      cursor = update.at ?? cursor;
      onUpdate(update);
    },
    onError,
  };
  subscriptions.add(subscription);
  scheduleSync();
  return () => {
    subscriptions.delete(subscription);
    // Sync at once: the worker replays a view's last update only to a tab that was not subscribed to it.
    syncSubscriptions();
  };
}

/**
 * Selects a separate worker for this user, because a worker caches the last update of each view.
 * @param {string} user
 */
export function useWorkerOf(user) {
  workerName = `views 1 of ${user}`;
}

/**
 * Encodes the parameters that have a value.
 * @param {Params} params
 */
export function queryString(params) {
  const present = Object.entries(params).filter(([, value]) => value !== undefined && value !== "" && value !== false);
  return new URLSearchParams(present.map(([name, value]) => [name, String(value)])).toString();
}

/**
 * @param {string} path
 * @param {Params} params
 */
function relativeUrl(path, params) {
  return `${path}?${queryString(params)}`;
}

/** Sends the worker the full list of this tab's subscriptions. A hidden tab has none. */
function syncSubscriptions() {
  isSyncScheduled = false;
  if (!workerPort && subscriptions.size === 0) return;
  workerPort ??= connectWorker();
  workerPort.postMessage(document.hidden ? [] : [...new Set([...subscriptions].map(({ url }) => url))]);
}

function scheduleSync() {
  if (!isSyncScheduled) queueMicrotask(syncSubscriptions);
  isSyncScheduled = true;
}

/** Connects to the worker that all tabs share. Falls back to running its code in this tab. */
function connectWorker() {
  if (typeof SharedWorker === "undefined") return connectInTab();
  const worker = new SharedWorker(new URL("../worker.js", import.meta.url), { type: "module", name: workerName });
  worker.onerror = () => {
    workerPort = connectInTab();
    syncSubscriptions();
  };
  worker.port.onmessage = handleMessage;
  return worker.port;
}

function connectInTab() {
  const { port1, port2 } = new MessageChannel();
  serve(port2);
  port1.onmessage = handleMessage;
  return port1;
}

/** @param {MessageEvent<import("../stream.js").StreamMessage>} event */
function handleMessage({ data: message }) {
  if ("is" in message) {
    apiEvents.dispatchEvent(new Event(message.is === "live" ? "connected" : "disconnected"));
    return;
  }
  for (const { url, onUpdate, onError } of [...subscriptions]) {
    if (url !== message.view) continue;
    const data = parseExact(message.data);
    if (message.kind === "look") onUpdate(data);
    else onError(new ApiError(data, message.status));
  }
}

document.addEventListener("visibilitychange", () => {
  if (!document.hidden) subscriptions.forEach((subscription) => (subscription.url = subscription.resumeUrl()));
  syncSubscriptions();
});
window.addEventListener("pagehide", () => workerPort?.postMessage([]));
window.addEventListener("pageshow", (event) => event.persisted && syncSubscriptions());
// The worker drops a tab that stops sending this heartbeat.
window.setInterval(() => subscriptions.size > 0 && !document.hidden && syncSubscriptions(), REPEAT_MS);

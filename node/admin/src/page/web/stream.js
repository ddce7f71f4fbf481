/**
 * Multiplexes the subscriptions of all tabs over one connection to `api/live`, because a browser opens at most six
 * connections to a host. Runs in a shared worker, or in the tab if the browser has no shared workers.
 *
 * A tab posts the complete list of its views whenever the list changes, and receives their events.
 * @module
 */

const RECONNECT_DELAY_MS = 2000;
/** Changes of subscriptions within this time cause only one reconnection. */
const DEBOUNCE_MS = 20;
/** The node sends a keep-alive comment every ten seconds. */
const IDLE_TIMEOUT_MS = 25_000;
/** The interval at which a tab repeats its list. A worker gets no event when a tab closes. */
export const REPEAT_MS = 10_000;
const TAB_TIMEOUT_MS = 3 * REPEAT_MS;
/** The statuses with which a proxy reports that it cannot reach the node. */
const GATEWAY_ERRORS = [502, 503, 504];

/**
 * @typedef {{ is: "live" | "waiting" }} ConnectionState
 * @typedef {{ view: string, kind: string, data: string, status?: number }} ViewEvent `status` is an error's HTTP status.
 * @typedef {ConnectionState | ViewEvent} StreamMessage
 */

/**
 * The subscribed views by path and query. Only a stream of records has a `cursor`, at which it resumes.
 * @type {Map<string, { cursor?: string, lastEvent?: ViewEvent }>}
 */
const views = new Map();
/** @type {Map<MessagePort, { subscriptions: Set<string>, lastSeenAt: number }>} */
const tabs = new Map();
/**
 * Starts as "live", because the node has just served this script.
 * @type {ConnectionState}
 */
const state = { is: "live" };
/** @type {AbortController | undefined} */
let connection;
let debounceTimer = 0;
let reconnectTimer = 0;

/**
 * Starts serving a tab.
 * @param {MessagePort} port
 */
export function serve(port) {
  port.onmessage = ({ data }) => {
    const previous = tabs.get(port)?.subscriptions;
    const subscriptions = new Set(/** @type {string[]} */ (data));
    tabs.set(port, { subscriptions, lastSeenAt: Date.now() });
    if (!previous) port.postMessage(state);
    for (const name of subscriptions) {
      const view = views.get(name);
      if (!previous?.has(name) && view?.lastEvent && !view.cursor) port.postMessage(view.lastEvent);
    }
    clearTimeout(debounceTimer);
    debounceTimer = setTimeout(updateSubscriptions, DEBOUNCE_MS);
  };
}

/** Reconnects if the set of subscribed views has changed. */
function updateSubscriptions() {
  for (const [port, { lastSeenAt }] of tabs) {
    if (Date.now() - lastSeenAt > TAB_TIMEOUT_MS) tabs.delete(port);
  }
  const subscribed = new Set([...tabs.values()].flatMap(({ subscriptions }) => [...subscriptions]));
  const removed = [...views.keys()].filter((name) => !subscribed.has(name));
  const added = [...subscribed].filter((name) => !views.has(name));
  removed.forEach((name) => views.delete(name));
  added.forEach((name) => views.set(name, {}));
  if (removed.length + added.length > 0) connect();
}

async function connect() {
  connection?.abort();
  clearTimeout(reconnectTimer);
  if (views.size === 0) return;
  connection = new AbortController();
  const { signal } = connection;
  try {
    await receive([...views.keys()], signal);
  } catch {
    // The node is unreachable, the session has ended, or a newer connection has replaced this one.
  }
  if (signal.aborted) return;
  setState("waiting");
  reconnectAfter(RECONNECT_DELAY_MS);
}

/** @param {number} delayMs */
function reconnectAfter(delayMs) {
  clearTimeout(reconnectTimer);
  reconnectTimer = setTimeout(() => {
    if (state.is === "live") setState("waiting");
    connect();
  }, delayMs);
}

/** @param {ConnectionState["is"]} next */
function setState(next) {
  state.is = next;
  for (const port of tabs.keys()) port.postMessage(state);
}

/**
 * Returns a view's path and query, in which its latest cursor replaces the initial one.
 * @param {string} name
 */
function resumeUrl(name) {
  const cursor = views.get(name)?.cursor;
  if (!cursor) return name;
  const [path, query] = name.split("?");
  const params = new URLSearchParams(query);
  params.set("at", cursor);
  return `${path}?${params}`;
}

/**
 * Publishes the events of the views until the connection ends.
 * @param {string[]} names
 * @param {AbortSignal} signal
 */
async function receive(names, signal) {
  const url = new URL("../api/live", import.meta.url);
  for (const name of names) url.searchParams.append("follow", resumeUrl(name));
  reconnectAfter(IDLE_TIMEOUT_MS);
  const response = await fetch(url, { signal, headers: { Accept: "text/event-stream", "Highwater-Page": "1" } });
  if (GATEWAY_ERRORS.includes(response.status)) return;
  if (!response.ok || !response.body) {
    const data = JSON.stringify(await errorMessage(response));
    names.forEach((view) => publish({ view, kind: "problem", data, status: response.status }));
    return;
  }
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let incomplete = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    reconnectAfter(IDLE_TIMEOUT_MS);
    if (state.is !== "live") setState("live");
    const events = (incomplete + chunk.value).split("\n\n");
    incomplete = events.pop() ?? "";
    for (const { id, event, data, status } of events.map(parseFields)) {
      if (data !== undefined) publish({ view: names[Number(id)], kind: event, data, status: Number(status) || undefined });
    }
  }
}

/**
 * @param {string} event one server-sent event
 * @returns {Record<string, string>}
 */
function parseFields(event) {
  const fields = event.split("\n").map((line) => {
    const colon = line.indexOf(":");
    return [line.slice(0, colon), line.slice(colon + 1).trim()];
  });
  return Object.fromEntries(fields);
}

/** @param {ViewEvent} event */
function publish(event) {
  const view = views.get(event.view);
  // After a reconnection, the node repeats the current update of each view.
  if (!view || (event.kind !== "problem" && view.lastEvent?.data === event.data)) return;
  view.lastEvent = event;
  view.cursor = /^\{"at":"([^"]*)"/.exec(event.data)?.[1] ?? view.cursor;
  for (const [port, { subscriptions }] of tabs) {
    if (subscriptions.has(event.view)) port.postMessage(event);
  }
}

/**
 * The node sends its errors as JSON, but a proxy may send a whole HTML page.
 * @param {Response} response
 * @returns {Promise<string>}
 */
async function errorMessage(response) {
  const body = await response.json().catch(() => null);
  return body?.error ?? `The server responded with ${response.status} ${response.statusText}`.trim();
}

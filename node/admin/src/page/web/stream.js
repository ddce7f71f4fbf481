/**
 * What the tabs of a browser follow, over one connection to the node: browsers open no more than six to a host, and whatever else a
 * page wants waits for one of those. Runs in a worker that all tabs share, or in the tab itself where browsers have none.
 *
 * A tab says which views it wants, all of them each time, and is told what becomes of each.
 * @module
 */

/** How long to wait before a node that refused is asked again. */
const AGAIN_MS = 2000;
/** Views that come and go together cost one new connection. */
const SETTLE_MS = 20;
/** The node says at least every ten seconds that it is there. */
const SILENCE_MAX_MS = 25_000;
/** Tabs repeat what they want every so often; one that does not has died. */
export const REPEAT_MS = 10_000;

/**
 * @typedef {{ is: "live" | "waiting" } | { view: string, kind: string, data: string }} News
 */

/**
 * By its address, what was last told of it, and where it goes on after that: records that come are told once.
 * @type {Map<string, { at: string, last?: News }>}
 */
const views = new Map();
/** @type {Map<MessagePort, { wants: Set<string>, heard: number }>} */
const tabs = new Map();
/** Whether the node answers: it has just sent this script. */
let state = /** @type {{ is: "live" | "waiting" }} */ ({ is: "live" });
/** @type {AbortController | undefined} */
let connection;
let settling = 0;
let silence = 0;

/**
 * Takes another tab in.
 * @param {MessagePort} port
 */
export function serve(port) {
  port.onmessage = ({ data }) => {
    const before = tabs.get(port)?.wants;
    const wants = new Set(/** @type {string[]} */ (data));
    tabs.set(port, { wants, heard: Date.now() });
    if (!before) port.postMessage(state);
    for (const name of wants) {
      const known = views.get(name);
      if (before?.has(name) || !known?.last || known.at) continue;
      port.postMessage(known.last);
    }
    clearTimeout(settling);
    settling = setTimeout(settle, SETTLE_MS);
  };
}

/** Connects anew if tabs want other views than before. */
function settle() {
  for (const [port, { heard }] of tabs) {
    if (Date.now() - heard > 3 * REPEAT_MS) tabs.delete(port);
  }
  const wanted = new Set([...tabs.values()].flatMap(({ wants }) => [...wants]));
  const before = views.size;
  for (const name of views.keys()) {
    if (!wanted.has(name)) views.delete(name);
  }
  const isSame = views.size === before && wanted.size === before;
  for (const name of wanted) {
    if (!views.has(name)) views.set(name, { at: "" });
  }
  if (!isSame) connect();
}

function connect() {
  connection?.abort();
  clearTimeout(silence);
  if (views.size === 0) return;
  connection = new AbortController();
  read([...views.keys()], connection.signal);
}

/**
 * @param {News} news
 */
function tell(news) {
  for (const [port, { wants }] of tabs) {
    if (!("view" in news) || wants.has(news.view)) port.postMessage(news);
  }
}

/**
 * Tells of these views until the connection ends, and then begins again.
 * @param {string[]} names
 * @param {AbortSignal} signal
 */
async function read(names, signal) {
  const query = names.map((name) => {
    const at = views.get(name)?.at;
    return ["follow", at ? `${name}&at=${at}` : name];
  });
  const listen = () => {
    clearTimeout(silence);
    silence = setTimeout(() => {
      tell((state = { is: "waiting" }));
      connect();
    }, SILENCE_MAX_MS);
  };
  try {
    listen();
    const address = new URL(`../api/live?${new URLSearchParams(query)}`, import.meta.url);
    const answer = await fetch(address, { signal, headers: { Accept: "text/event-stream", "Highwater-Page": "1" } });
    if (!answer.ok || !answer.body) {
      const why = JSON.stringify(errorMessage(await answer.text()));
      names.forEach((view) => tell({ view, kind: "problem", data: why }));
    } else {
      const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
      for (let rest = ""; ; ) {
        const { done, value } = await reader.read();
        if (done) break;
        listen();
        const events = (rest + value).split("\n\n");
        rest = events.pop() ?? "";
        events.forEach((event) => hear(event, names));
      }
    }
  } catch {
    // The node is away, or nobody wants this connection any more.
  }
  if (signal.aborted) return;
  tell((state = { is: "waiting" }));
  clearTimeout(silence);
  silence = setTimeout(connect, AGAIN_MS);
}

/**
 * @param {string} event as server-sent events are written; its id is the number of the view
 * @param {string[]} names
 */
function hear(event, names) {
  /** @type {Record<string, string>} */
  const fields = Object.fromEntries(event.split("\n").map((line) => [line.slice(0, line.indexOf(":")), line.slice(line.indexOf(":") + 1).trim()]));
  const name = names[Number(fields.id)];
  const view = views.get(name);
  if (!view || fields.data === undefined) return;
  if (state.is !== "live") tell((state = { is: "live" }));
  view.at = /^\{"at":"([^"]*)"/.exec(fields.data)?.[1] ?? view.at;
  const news = { view: name, kind: fields.event, data: fields.data };
  // After another tab's change the node tells everything once more.
  if (view.last && "view" in view.last && view.last.data === news.data) return;
  view.last = news;
  tell(news);
}

/**
 * Extracts the message from the body of a failed response. The node sends JSON, but a proxy may send any text.
 * @param {string} body
 */
function errorMessage(body) {
  try {
    return JSON.parse(body).error ?? body.trim();
  } catch {
    return body.trim();
  }
}

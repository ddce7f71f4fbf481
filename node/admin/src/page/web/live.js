/**
 * How the page asks the node: once, or for as long as a view is open.
 * @module
 */

import { exact } from "./json.js";
import { REPEAT_MS, serve } from "./stream.js";

/** @typedef {Record<string, string | number | boolean | undefined>} Params */

/**
 * A view's address below `api/`.
 * @param {string} path
 * @param {Params} params
 */
function address(path, params) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(params)) {
    if (value !== undefined && value !== "" && value !== false) query.set(name, String(value));
  }
  return `${path}?${query}`;
}

/**
 * Asks once. Fails with the node's own words.
 * @param {string} path
 * @param {Params} [params]
 * @param {RequestInit} [init]
 * @returns {Promise<any>}
 */
export async function ask(path, params = {}, init = {}) {
  return exact(await (await request(path, params, init)).text());
}

/**
 * The same for an answer that is not one document of JSON.
 * @param {string} path
 * @param {Params} params
 * @param {RequestInit} [init]
 */
export async function request(path, params, init = {}) {
  // No other site's script can send this header, so the node knows whose request it is.
  const headers = { ...init.headers, "Highwater-Page": "1" };
  // Beside this script: the page may lie below any address of a proxy.
  const answer = await fetch(new URL(`../api/${address(path, params)}`, import.meta.url), { ...init, headers });
  if (answer.ok) return answer;
  const text = await answer.text();
  let why = text;
  try {
    const refusal = JSON.parse(text);
    why = refusal.error ?? text;
    if (refusal.login) askForLogin();
  } catch {
    // Not from a handler of ours: the text is all there is.
  }
  throw new Error(why);
}

/**
 * Sends a change.
 * @param {string} path
 * @param {object} body
 */
export function post(path, body) {
  return ask(path, {}, { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(body) });
}

let askForLogin = () => {};

/**
 * Who shows the form when the node wants a login.
 * @param {() => void} showForm
 */
export function onLoginNeeded(showForm) {
  askForLogin = showForm;
}

let workerName = "views 1";

/**
 * The worker remembers what it was last told, so each user has one of their own.
 * @param {string} user
 */
export function followAs(user) {
  workerName = `views 1 of ${user}`;
}

/** @type {(is: "live" | "waiting") => void} */
let tellState = () => {};

/**
 * Who shows whether the node answers.
 * @param {(is: "live" | "waiting") => void} tell
 */
export function onState(tell) {
  tellState = tell;
}

/**
 * @typedef {object} Followed
 * @property {string} view its address
 * @property {() => string} again the address from which it goes on after a pause
 * @property {(look: any) => void} onLook
 * @property {(why: string) => void} onProblem
 */

/** @type {Set<Followed>} */
const followed = new Set();
/** @type {MessagePort | undefined} */
let port;
let isAsked = false;

/** Says what this tab wants to hear of: nothing while nobody sees it. */
function want() {
  isAsked = false;
  port ??= connect();
  port.postMessage(document.hidden ? [] : [...new Set([...followed].map(({ view }) => view))]);
}

/** Views change one after another; what counts is which there are in the end. */
function wantSoon() {
  if (!isAsked) queueMicrotask(want);
  isAsked = true;
}

/** The worker that all tabs share, or one for this tab alone where there is none. */
function connect() {
  const alone = () => {
    const { port1, port2 } = new MessageChannel();
    serve(port2);
    return hear(port1);
  };
  if (typeof SharedWorker === "undefined") return alone();
  const worker = new SharedWorker(new URL("worker.js", import.meta.url), { type: "module", name: workerName });
  worker.onerror = () => {
    port = alone();
    want();
  };
  return hear(worker.port);
}

/** @param {MessagePort} from */
function hear(from) {
  from.onmessage = (/** @type {MessageEvent<import("./stream.js").News>} */ { data: news }) => {
    if ("is" in news) {
      tellState(news.is);
      return;
    }
    for (const { view, onLook, onProblem } of [...followed]) {
      if (view !== news.view) continue;
      const data = exact(news.data);
      if (news.kind === "look") onLook(data);
      else onProblem(data);
    }
  };
  return from;
}

document.addEventListener("visibilitychange", () => {
  if (!document.hidden) followed.forEach((one) => (one.view = one.again()));
  want();
});
window.addEventListener("pagehide", () => port?.postMessage([]));
window.addEventListener("pageshow", (event) => event.persisted && want());
window.setInterval(() => followed.size > 0 && !document.hidden && want(), REPEAT_MS);

/**
 * Hears of each change of a view, until the function that is returned is called.
 * @param {string} path
 * @param {Params} params
 * @param {(look: any) => void} onLook
 * @param {(why: string) => void} onProblem
 * @returns {() => void}
 */
export function follow(path, params, onLook, onProblem) {
  let at = params.at;
  /** @type {Followed} */
  const one = {
    view: address(path, params),
    again: () => address(path, { ...params, at }),
    onLook: (look) => {
      at = look.at ?? at;
      onLook(look);
    },
    onProblem,
  };
  followed.add(one);
  wantSoon();
  return () => {
    followed.delete(one);
    wantSoon();
  };
}

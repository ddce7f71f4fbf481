/**
 * A search through a whole topic or a span of it, and the export of its hits. It always says what was searched.
 * @module
 */

import { h, show } from "./dom.js";
import { bytes, counted, number } from "./format.js";
import { exact } from "./json.js";
import { request } from "./live.js";
import { entry } from "./record.js";

/** @typedef {Record<"topic" | "partition" | "from" | "until" | "key" | "header" | "text" | "where", string>} Asked */

/**
 * What the node tells of a search, again and again.
 * @typedef {object} Line
 * @property {"searching" | "complete" | "incomplete"} state
 * @property {"newest_first" | "oldest_first"} order
 * @property {number} read
 * @property {number} hits
 * @property {number} offsets_done
 * @property {number} offsets
 * @property {[number, number][]} shown partition and offset of the hits to show
 * @property {any[]} records those of them that are new
 * @property {string[]} notes those that are new
 */

/** So many records are shown at a time. */
export const PAGE_RECORDS = 100;
/** After so long without progress, a search says that it waits. */
const STALL_MS = 1500;
/** How long the browser has to save an export. */
const SAVING_MS = 60_000;

/** @param {Asked} asked */
export function isFiltered({ key, header, text, where }) {
  return Boolean(key || header || text || where);
}

/** @param {unknown} error */
export function failure(error) {
  return h("span", { class: "problem" }, error instanceof Error ? error.message : String(error));
}

/**
 * Which records are meant, in words.
 * @param {Asked} asked
 */
function scope({ partition, from, until }) {
  if (!partition && !from && !until) return "the whole topic";
  return [partition ? `partition ${partition}` : "the topic", from && `from ${from}`, until && `until ${until}`].filter(Boolean).join(" ");
}

/**
 * The lines of an answer, as they come.
 * @param {Response} answer
 * @returns {AsyncGenerator<Line>}
 */
async function* lines(answer) {
  const reader = /** @type {ReadableStream} */ (answer.body).pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let part = await reader.read(); !part.done; part = await reader.read()) {
    const whole = (rest + part.value).split("\n");
    rest = whole.pop() ?? "";
    yield* whole.map(exact);
  }
}

/**
 * Shows the hits of a line. Those that stay are not touched, as somebody may be reading one.
 * @param {HTMLElement} list
 * @param {Map<string, HTMLElement>} rows by partition and offset
 * @param {Line} line
 */
function arrange(list, rows, line) {
  for (const record of line.records) rows.set(String([record.partition, record.offset]), entry(record));
  const places = line.shown.map(String);
  for (const [place, row] of rows) {
    if (places.includes(place)) continue;
    row.remove();
    rows.delete(place);
  }
  places.forEach((place, at) => {
    const row = rows.get(place);
    if (row && list.children[at] !== row) list.insertBefore(row, list.children[at] ?? null);
  });
}

/**
 * What was found, and in which records.
 * @param {Asked} asked
 * @param {Line} line
 */
function outcome(asked, line) {
  const end = line.order === "newest_first" ? "newest" : "oldest";
  const percent = Math.floor((100 * Number(line.offsets_done)) / Math.max(Number(line.offsets), 1));
  const part = { complete: scope(asked), incomplete: `only a part of ${scope(asked)}`, searching: `${percent}% of ${scope(asked)}, the ${end} first` }[line.state];
  const shown = line.shown.length < line.hits ? ` The ${end} ${number(line.shown.length)} hits are shown.` : "";
  return [h("b", null, counted(line.hits, "hit")), ` in ${counted(line.read, "record")}: searched ${part}.${shown} `];
}

/**
 * Searches until all is read, somebody presses Stop, or `left` says that nobody looks any more.
 * @param {Asked} asked
 * @param {{ list: HTMLElement, status: HTMLElement }} view
 * @param {AbortSignal} left
 */
export async function search(asked, { list, status }, left) {
  const stopper = new AbortController();
  const stop = () => h("button", { type: "button", onclick: () => stopper.abort() }, "Stop");
  /** @type {Map<string, HTMLElement>} */
  const rows = new Map();
  /** @type {string[]} */
  const notes = [];
  const noted = () => notes.map((note) => h("span", { class: "late note" }, note));
  /** @type {Line | undefined} */
  let last;
  let advancedAt = Date.now();
  list.replaceChildren();
  show(status, stop(), h("progress", { "aria-label": "Searched" }), "Asking the brokers where the topic begins and ends…");
  try {
    const answer = await request("search", { ...asked, count: PAGE_RECORDS }, { signal: AbortSignal.any([left, stopper.signal]) });
    for await (const line of lines(answer)) {
      if (line.read !== last?.read) advancedAt = Date.now();
      last = line;
      notes.push(...line.notes);
      arrange(list, rows, line);
      if (line.state !== "searching") break;
      const waits = Date.now() - advancedAt > STALL_MS && "Waiting for records from a broker…";
      show(status, stop(), h("progress", { "aria-label": "Searched", value: line.offsets_done, max: line.offsets }), outcome(asked, line), waits, noted());
    }
  } catch (error) {
    if (left.aborted) return;
    if (last === undefined) return show(status, stopper.signal.aborted ? "Stopped. Nothing was searched." : failure(error));
  }
  const hasEnded = last !== undefined && last.state !== "searching";
  if (!hasEnded) notes.push(`${stopper.signal.aborted ? "Stopped" : "The connection to the node broke"}. The rest was not searched.`);
  show(status, last && outcome(asked, last), noted());
}

/**
 * All of an answer. Only a whole one becomes a file.
 * @param {Response} answer
 * @param {(size: number) => void} onProgress
 */
async function gathered(answer, onProgress) {
  let size = 0;
  const counter = new TransformStream({
    transform(chunk, next) {
      size += chunk.length;
      onProgress(size);
      next.enqueue(chunk);
    },
  });
  const file = await new Response(answer.body?.pipeThrough(counter), { headers: answer.headers }).blob().catch(() => null);
  // Some proxies hide that an answer has broken off. Then its last line has no end.
  if (file && (file.size === 0 || (await file.slice(-1).text()) === "\n")) return file;
  throw new Error(`The export broke off after ${bytes(size)}, and nothing was saved. The node's log says why, unless the browser ran out of room. Try again, or use the command.`);
}

/**
 * The buttons that save all hits, also those that are not shown.
 * @param {Asked} asked
 * @param {AbortSignal} left
 */
export function exporter(asked, left) {
  const status = h("span", { role: "status" });
  const save = async (/** @type {string} */ format) => {
    const stopper = new AbortController();
    const tell = (/** @type {number} */ size) => show(status, h("button", { type: "button", onclick: () => stopper.abort() }, "Stop"), ` Exporting, ${bytes(size)} so far…`);
    buttons.forEach((button) => (button.disabled = true));
    tell(0);
    try {
      const answer = await request("search", { ...asked, export: format }, { signal: AbortSignal.any([left, stopper.signal]) });
      const file = await gathered(answer, tell);
      const link = h("a", { href: URL.createObjectURL(file), download: `${asked.topic}.${format}` });
      link.click();
      window.setTimeout(() => URL.revokeObjectURL(link.href), SAVING_MS);
      const held = Number(answer.headers.get("highwater-held-offsets"));
      const note = held > 0 && h("span", { class: "late" }, ` It lacks the last ${counted(held, "offset")}, which an open transaction holds.`);
      show(status, `Exported the committed records to ${link.download}, ${bytes(file.size)}.`, note);
    } catch (error) {
      show(status, stopper.signal.aborted ? "Stopped. Nothing was saved." : failure(error));
    }
    buttons.forEach((button) => (button.disabled = false));
  };
  const buttons = Object.entries({ jsonl: "JSON lines", csv: "CSV" }).map(([format, name]) => h("button", { type: "button", onclick: () => save(format) }, name));
  return h("p", { id: "export", class: "quiet" }, `Export ${isFiltered(asked) ? "all hits" : scope(asked)} as`, buttons, status);
}

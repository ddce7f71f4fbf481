/**
 * Dead letters: what was given up and why, and its way back.
 * @module
 */

import { about, command } from "./command.js";
import { h, show } from "./dom.js";
import { number, time } from "./format.js";
import { ask, follow } from "./live.js";
import { line, text, unfolding } from "./record.js";

/** So many letters are shown. */
const SHOWN_MAX = 100;
/** How long a button asks whether it was meant. */
const SURE_MS = 5000;

/** @param {any} letter */
const placeOf = ({ record }) => `${record.partition}:${record.offset}`;

/**
 * @param {any} letter
 * @param {(place: string, isChosen: boolean) => void} choose
 */
function row(letter, choose) {
  const { record } = letter;
  const place = placeOf(letter);
  const { content, unfold } = unfolding(record, { sendsAgain: false });
  const from = `${letter.from_topic}-${letter.from_partition} at ${letter.from_offset}`;
  const again = letter.redrives > 0 ? `, sent back ${letter.redrives === 1 ? "once" : `${letter.redrives} times`} before` : "";
  const box = h("input", { type: "checkbox", disabled: letter.is_sent_back, "aria-label": `Choose the dead-letter record of ${from}`, onchange: () => choose(place, box.checked) });
  return h(
    "div",
    { class: "letter", "data-place": place },
    about.may_write && box,
    h(
      "details",
      { class: "record", ontoggle: unfold },
      h(
        "summary",
        null,
        h("time", null, time(letter.given_up_ms)),
        h("span", { class: "quiet place", title: from }, from),
        h("b", { class: "key" }, text(record, "key")),
        h("span", { class: "value" }, line(record)),
        letter.is_sent_back ? h("span", { class: "tag good" }, "sent back") : h("span"),
      ),
      h("p", { class: "cause" }, letter.message, h("span", { class: "quiet" }, ` Group ${letter.group}, from ${from}, ${letter.deliveries === 1 ? "1 attempt" : `${letter.deliveries} attempts`}${again}. The record is of ${time(record.timestamp)}.`)),
      letter.exit_code !== null && h("p", { class: "cause" }, `The command ended with exit code ${letter.exit_code}${letter.reason ? " and said:" : "."}`),
      letter.reason && h("pre", { class: "cause reason" }, letter.reason),
      content,
    ),
  );
}

/** @type {import("./main.js").Open} */
export function openLetters(main, topic, params) {
  const group = params.get("group") ?? "";
  /** @type {Map<string, { row: HTMLElement, isSentBack: boolean }>} */
  const rows = new Map();
  /** @type {Set<string>} */
  const chosen = new Set();
  let stop = () => {};
  let isBusy = false;

  const list = h("div", { id: "records" });
  const status = h("p", { class: "quiet", role: "status" });
  const outcome = h("p", { role: "status", id: "outcome" });
  const where = h("div");
  const from = h("select", { name: "from", onchange: () => begin(undefined) }, h("option", { value: "" }, "Newest"), h("option", { value: "earliest" }, "Oldest first"));
  const contains = h("input", { name: "text", placeholder: "any", autocomplete: "off", spellcheck: "false" });
  const back = h("button", { type: "button", id: "back", onclick: () => redrive([...chosen]) });
  const everything = h("button", { type: "button", id: "back-all", onclick: () => (everything.dataset.sure ? redrive(null) : askWhetherSure()) });
  const each = h("input", { type: "checkbox", "aria-label": "Choose all that are shown", onchange: () => chooseEach(each.checked) });

  const render = () => {
    const open = [...rows.values()].filter(({ isSentBack }) => !isSentBack).length;
    back.textContent = chosen.size === 0 ? "Send back" : `Send ${number(chosen.size)} back`;
    back.disabled = isBusy || chosen.size === 0;
    everything.textContent = everything.dataset.sure ? "Really all of them?" : "Send all back";
    everything.disabled = isBusy;
    each.disabled = open === 0;
    each.checked = open > 0 && chosen.size === open;
    each.indeterminate = chosen.size > 0 && chosen.size < open;
    show(
      where,
      command("dlq", "show", topic, ...(group ? ["--group", group] : [])),
      command("dlq", "redrive", topic, ...(group ? ["--group", group] : []), ...[...chosen].flatMap((place) => ["--at", place])),
    );
  };
  const choose = (/** @type {string} */ place, /** @type {boolean} */ isChosen) => {
    if (isChosen) chosen.add(place);
    else chosen.delete(place);
    render();
  };
  const chooseEach = (/** @type {boolean} */ isChosen) => {
    chosen.clear();
    for (const [place, { row, isSentBack }] of rows) {
      const box = row.querySelector("input");
      if (!box || isSentBack) continue;
      box.checked = isChosen;
      if (isChosen) chosen.add(place);
    }
    render();
  };
  const askWhetherSure = () => {
    everything.dataset.sure = "yes";
    window.setTimeout(() => {
      delete everything.dataset.sure;
      render();
    }, SURE_MS);
    render();
  };

  const onLook = (/** @type {any} */ look) => {
    const letters = look.letters.map((/** @type {any} */ letter) => [placeOf(letter), letter]);
    const places = new Set(letters.map((/** @type {[string, any]} */ [place]) => place));
    // What somebody has folded out or chosen stays as it is, unless the letter was sent back meanwhile.
    for (const [place, { row }] of rows) {
      if (places.has(place)) continue;
      row.remove();
      rows.delete(place);
      chosen.delete(place);
    }
    let before = list.firstElementChild;
    for (const [place, letter] of letters) {
      const known = rows.get(place);
      const isSame = known?.isSentBack === letter.is_sent_back;
      const next = known && isSame ? known.row : row(letter, choose);
      if (known && !isSame) {
        if (before === known.row) before = before.nextElementSibling;
        known.row.remove();
        chosen.delete(place);
      }
      rows.set(place, { row: next, isSentBack: letter.is_sent_back });
      if (next === before) before = before.nextElementSibling;
      else list.insertBefore(next, before);
    }
    const sentBack = look.letters.filter((/** @type {any} */ letter) => letter.is_sent_back).length;
    show(
      status,
      look.letters.length === 0 ? "No dead-letter records here." : `${number(look.letters.length)} dead-letter records${sentBack > 0 ? `, ${number(sentBack)} of them sent back` : ""}`,
      look.next && " · ",
      look.next && h("button", { type: "button", onclick: () => begin(look.next) }, "Read on"),
      look.notes.map((/** @type {string} */ note) => ` · ${note}`),
    );
    render();
  };
  const begin = (/** @type {string | undefined} */ at) => {
    stop();
    stop = follow("letters", { topic, group, from: from.value, text: contains.value, at, count: SHOWN_MAX }, onLook, (why) => show(status, h("span", { class: "problem" }, why)));
  };
  /** Sends the letters at these places back; `null` stands for all that there are. */
  const redrive = async (/** @type {string[] | null} */ places) => {
    isBusy = true;
    delete everything.dataset.sure;
    render();
    outcome.className = "quiet";
    outcome.textContent = "Sending back…";
    try {
      // Offsets go back digit for digit.
      const letters = (places ?? []).map((place) => `[${place.replace(":", ",")}]`);
      const body = `{"topic":${JSON.stringify(topic)},"group":${JSON.stringify(group)},"all":${places === null},"letters":[${letters}]}`;
      const done = await ask("redrive", {}, { method: "POST", headers: { "Content-Type": "application/json" }, body });
      outcome.className = "good";
      outcome.textContent = done.told.trim().replaceAll(/\n\s*/g, " · ");
    } catch (error) {
      outcome.className = "problem";
      outcome.textContent = error instanceof Error ? error.message : String(error);
    }
    isBusy = false;
    render();
  };
  const submit = (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    begin(undefined);
  };
  main.append(
    h("div", { class: "tools" }, h("h1", null, "Dead-letter records in ", topic), group && h("a", { class: "button", href: `#/group/${encodeURIComponent(group)}` }, `Group ${group}`)),
    h(
      "form",
      { class: "tools", onsubmit: submit },
      h("label", null, h("span", null, "Records"), from),
      h("label", null, h("span", null, "Text"), contains),
      h("button", { type: "submit" }, "Show"),
    ),
    status,
  );
  if (about.may_write) main.append(h("div", { class: "tools", id: "redrive" }, h("label", { class: "each" }, each, " All shown"), back, everything), outcome);
  main.append(list);
  if (!about.may_write) main.append(h("p", { class: "quiet" }, "This web UI is read-only. The second command redrives the records, and so does the web UI of a node that runs with --admin-write."));
  main.append(where);
  render();
  begin(undefined);
  return () => stop();
}

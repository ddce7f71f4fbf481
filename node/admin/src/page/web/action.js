/**
 * What all actions share: a button that says why it is off, and a dialog that shows a preview and the command before anything
 * happens. The node decides what is allowed; this only tells it early.
 * @module
 */

import { about } from "./command.js";
import { h, show, visible } from "./dom.js";
import { number } from "./format.js";
import { ask, post } from "./live.js";
import { problem, prose, table } from "./parts.js";

/** The pause in typing after which a preview is asked for. */
const PAUSE_MS = 250;
const NOTICE_MS = 8000;

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {string[]} Need an operation, a kind of resource, its name, and the key in the node's `may` unless that is the operation */
/** @typedef {{ topic: string, partition: number, committed_offset: number | bigint | null, new_offset: number | bigint }} Move */
/** @typedef {{ text: string, losses: string[], warnings: string[], moves: Move[] }} Outcome */

/**
 * The permission that the person lacks for this, if any.
 * @param {Need} need
 * @returns {Promise<string | null>}
 */
async function lacking([operation, kind, name, key = operation.replace("-", "_")]) {
  if (operation === "create") return (await ask("about")).may.create_topic ? null : "the create permission on the cluster or on any topic";
  if (kind === "subject") {
    // A new subject has no name yet.
    if (name === "") return null;
    const may = await ask("may", { subject: name });
    return may[key] ? null : `the ${operation} permission on the topic of subject ${name}`;
  }
  const { may } = await ask(kind, { name, count: 1 });
  return may[key] ? null : `the ${operation} permission on ${kind} ${name}`;
}

/**
 * Says who lacks a permission, and how to get it.
 * @param {string} permission
 */
export function lacks(permission) {
  return `${about.user} lacks ${permission}. An administrator can grant it with \`highwater acl allow\`.`;
}

/**
 * Why an action is off, or `null` if it is not.
 * @param {Need[]} needs
 * @returns {Promise<string | null>}
 */
export async function hindrance(needs) {
  if (!about.may_write) {
    const login = about.may_log_in ? " Or log in as a user whose ACLs allow it." : "";
    return `This web UI is read-only. To turn its actions on, start the node with \`--admin-write\` or \`highwater.admin.write=true\`.${login}`;
  }
  if (about.schema_registry && needs.some(([, kind]) => kind === "subject")) {
    return `The web UI only reads the registry at ${about.schema_registry}. Change it with \`highwater schema\` and your own login.`;
  }
  if (!about.user) return null;
  // Where the node cannot tell now, it refuses the action itself.
  const lacked = await Promise.all(needs.map((need) => lacking(need).catch(() => null)));
  const permission = lacked.find((it) => it !== null);
  return permission ? lacks(permission) : null;
}

/**
 * A button that opens an action. While the action is off, it can still be pressed, and says why.
 * @param {string} label
 * @param {Need[]} needs
 * @param {() => unknown} open
 * @param {{ danger?: boolean }} [options]
 */
export function actionButton(label, needs, open, { danger = false } = {}) {
  const check = async () => {
    const why = await hindrance(needs);
    button.classList.toggle("off", why !== null);
    button.title = visible(why?.replaceAll("`", "") ?? "");
    return why;
  };
  const explain = (/** @type {Node} */ why) => modal(label, why, h("p", { class: "actions" }, closeButton("Close")));
  const onclick = async () => {
    if (button.ariaBusy) return;
    button.ariaBusy = "true";
    try {
      // ACLs may have changed since the button was drawn.
      const why = await check();
      if (why === null) await open();
      else explain(h("p", null, prose(why)));
    } catch (error) {
      explain(problem(error));
    }
    button.ariaBusy = null;
  };
  const button = h("button", { type: "button", class: danger ? "danger" : null, onclick }, label);
  check();
  return button;
}

/**
 * Opens a dialog, which leaves the document when it closes.
 * @param {string} title
 * @param {(Child | Child[])[]} children
 */
export function modal(title, ...children) {
  const dialog = h("dialog", { class: "modal", "aria-label": title, onclose: () => dialog.remove() }, h("h2", null, title), ...children);
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** @param {string} label */
export function closeButton(label) {
  const button = h("button", { type: "button", onclick: () => button.closest("dialog")?.close() }, label);
  return button;
}

/**
 * @param {Child | Child[]} label
 * @param {HTMLElement} input
 * @param {Child} [hint]
 */
export function field(label, input, hint) {
  return h("label", { class: "field" }, h("span", null, label), input, hint && h("small", null, hint));
}

/**
 * An input for names and values, which no browser should correct.
 * @param {string} name
 * @param {import("./dom.js").Props} [props]
 */
export function input(name, props = {}) {
  return h("input", { name, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...props });
}

/**
 * @param {string} name
 * @param {string[][]} options each with its value and its text
 * @param {string} [chosen]
 */
export function select(name, options, chosen) {
  return h("select", { name }, options.map(([value, text]) => h("option", { value, selected: value === chosen }, text)));
}

/**
 * The lines that have something in them.
 * @param {HTMLTextAreaElement} area
 */
export function linesOf(area) {
  return area.value.split("\n").map((line) => line.trim()).filter(Boolean);
}

/**
 * Shows the view at this address, also if it is the present one.
 * @param {string} hash
 */
export function goTo(hash) {
  if (location.hash === hash) window.dispatchEvent(new Event("hashchange"));
  else location.hash = hash;
}

/**
 * Says for a while what has happened.
 * @param {string} text
 */
function announce(text) {
  const notice = h("p", { class: "sentence" }, text.trim());
  document.querySelector("#notice")?.replaceChildren(notice);
  window.setTimeout(() => notice.remove(), NOTICE_MS);
}

/** @param {Move} move */
function moveRow({ topic, partition, committed_offset: from, new_offset: to }) {
  const by = from === null ? null : BigInt(to) - BigInt(from);
  return [`${topic}-${partition}`, number(from), number(to), `${by !== null && by > 0 ? "+" : ""}${number(by)}`];
}

/** @param {Outcome} outcome */
function previewOf({ text, losses, warnings, moves }) {
  return [
    losses.length > 0 && h("div", { class: "callout bad" }, h("b", null, "This deletes for good:"), h("ul", null, losses.map((loss) => h("li", null, loss)))),
    text !== "" && h("div", { class: "callout" }, text.trim().split("\n").map((line) => h("p", { class: "sentence" }, line))),
    ...warnings.map((warning) => h("p", { class: "callout warn" }, "Note: ", warning)),
    moves.length > 0 && table(["Partition", "#Now", "#New", "#By"], moves.map(moveRow)),
  ];
}

/**
 * @typedef {object} Action
 * @property {string} title
 * @property {string} verb on the button that does it
 * @property {string} route below `api/actions/`
 * @property {Child[]} [fields]
 * @property {() => object | null} request what the fields say: `null` while one is missing; throws if one is wrong
 * @property {() => HTMLElement} command
 * @property {() => Need[]} [needs] permissions that depend on the fields
 * @property {string} [name] what must be typed if something is lost
 * @property {() => unknown} [done]
 */

/** The form of an action. Its button sends only the request whose preview is on the screen. */
class ActionForm {
  /** @type {{ request: object, hasLoss: boolean } | null} */
  previewed = null;
  /** Counts the changes of the fields, so that the answer to an earlier one is dropped. */
  turn = 0;

  /** @param {Action} action */
  constructor(action) {
    this.action = action;
    // A group's name may have characters that nobody can type. They are typed as they are shown.
    this.nameShown = visible(action.name ?? "").replaceAll("\n", "\\n").replaceAll("\t", "\\t").trim();
    this.typed = input("confirm", { oninput: () => this.update() });
    this.confirmation = field(["Type ", h("code", null, this.nameShown), " to confirm"], this.typed);
    this.fields = h("fieldset", { oninput: () => this.refresh(PAUSE_MS) }, action.fields ?? []);
    this.preview = h("div", { class: "preview", "aria-live": "polite" });
    this.command = h("div");
    this.submit = h("button", { type: "submit", class: "primary" }, action.verb);
    this.cancel = closeButton("Cancel");
    const onsubmit = (/** @type {Event} */ event) => {
      event.preventDefault();
      if (!this.submit.disabled) this.execute();
    };
    const buttons = h("p", { class: "actions" }, this.cancel, this.submit);
    this.dialog = modal(action.title, h("form", { onsubmit }, this.fields, this.preview, this.confirmation, this.command, buttons));
  }

  update() {
    const hasLoss = this.previewed?.hasLoss ?? false;
    const isConfirmed = !hasLoss || this.typed.value.trim() === this.nameShown;
    this.confirmation.hidden = !hasLoss;
    this.submit.classList.toggle("danger", hasLoss);
    this.submit.disabled = this.previewed === null || !isConfirmed || this.fields.disabled;
  }

  /** @param {number} pause in milliseconds */
  async refresh(pause) {
    const turn = ++this.turn;
    this.previewed = null;
    this.update();
    this.preview.ariaBusy = "true";
    try {
      show(this.command, this.action.command());
      await new Promise((resume) => window.setTimeout(resume, pause));
      if (turn !== this.turn) return;
      const wrong = [...this.fields.querySelectorAll("input")].find((it) => !it.validity.valid);
      if (wrong) throw new Error(`${wrong.name}: ${wrong.validationMessage}`);
      const request = this.action.request();
      const why = request && (await hindrance(this.action.needs?.() ?? []));
      if (why) throw new Error(why);
      const outcome = request && (await post(`actions/${this.action.route}`, request));
      if (turn !== this.turn) return;
      this.previewed = request && { request: { ...request, basis: outcome.basis }, hasLoss: outcome.losses.length > 0 };
      show(this.preview, outcome && previewOf(outcome));
    } catch (error) {
      if (turn !== this.turn) return;
      this.fail(error);
    }
    this.preview.ariaBusy = null;
    this.update();
    if (!this.action.fields) this.typed.focus();
  }

  async execute() {
    if (this.previewed === null) return;
    const { request, hasLoss } = this.previewed;
    this.setWorking(true);
    try {
      const outcome = await post(`actions/${this.action.route}`, { ...request, execute: true, confirm: hasLoss ? this.action.name : null });
      announce(outcome.text);
      if (this.dialog.open) await this.action.done?.();
      this.dialog.close();
    } catch (error) {
      // `fetch` fails so if no answer comes.
      const why = error instanceof TypeError ? "The node has not answered, so this may or may not have happened." : error;
      this.previewed = null;
      this.typed.value = "";
      this.fail(why);
      this.setWorking(false);
      if (!this.dialog.open) modal(this.action.title, problem(why), h("p", { class: "actions" }, closeButton("Close")));
    }
  }

  /** @param {boolean} isWorking */
  setWorking(isWorking) {
    this.typed.disabled = isWorking;
    this.fields.disabled = isWorking;
    this.cancel.disabled = isWorking;
    this.preview.ariaBusy = isWorking ? "true" : null;
    this.update();
  }

  /** @param {unknown} error */
  fail(error) {
    const again = h("button", { type: "button", onclick: () => this.refresh(0) }, "Check again");
    show(this.preview, h("div", { class: "callout bad" }, problem(error), again));
  }
}

/** @param {Action} action */
export function openAction(action) {
  new ActionForm(action).refresh(0);
}

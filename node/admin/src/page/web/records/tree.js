/**
 * A collapsible JSON tree. It works on the document's text, so it preserves all digits, duplicate names and the order.
 * @module
 */

import { isContainer, members, rootStart } from "../json.js";
import { escapeInvisible, h } from "../lib/dom.js";
import { formatNumber } from "../lib/format.js";

/** @typedef {import("../json.js").Member} Member */
/** @typedef {(path: string[], literal: string) => import("../lib/dom.js").Child} FieldActions */

const MEMBERS_PER_STEP = 200;
/** The limits within which a container starts expanded. */
const EXPANDED_MAX = { members: 20, depth: 5, nodes: 500 };
const TEXT_LENGTH_MAX = 2000;

/**
 * Renders the start of a text, with a button that displays the rest.
 * @param {string} text
 */
export function expandableText(text) {
  if (text.length <= TEXT_LENGTH_MAX) return [text];
  const onclick = () => rest.replaceWith(escapeInvisible(text.slice(TEXT_LENGTH_MAX)));
  const label = `Show all ${formatNumber(text.length)} characters`;
  const rest = h("span", null, "… ", h("button", { type: "button", class: "small", onclick }, label));
  return [text.slice(0, TEXT_LENGTH_MAX), rest];
}

/**
 * @param {string} json a valid document
 * @param {FieldActions} [fieldActions] renders the buttons beside a scalar field
 */
export function jsonTree(json, fieldActions) {
  return new TreeBuilder(json, fieldActions).node({ start: rootStart(json), end: json.length }, []);
}

class TreeBuilder {
  nodeCount = 0;

  /**
   * @param {string} json
   * @param {FieldActions} [fieldActions]
   */
  constructor(json, fieldActions) {
    this.json = json;
    this.fieldActions = fieldActions;
  }

  /**
   * @param {Member} member
   * @param {string[]} path
   * @returns {HTMLElement}
   */
  node({ start, end }, path) {
    this.nodeCount += 1;
    const label = path.length > 0 && h("span", { class: "json-name" }, path.at(-1) || '""', ": ");
    if (isContainer(this.json, start)) return this.container(start, path, label);
    const literal = this.json.slice(start, end);
    const type = { '"': "string", t: "boolean", f: "boolean", n: "null" }[literal[0]] ?? "number";
    const content = type === "string" ? expandableText(JSON.stringify(JSON.parse(literal))) : literal;
    const value = h("span", { class: `json-${type}` }, content);
    return h("div", { class: "json" }, h("span", null, label, value), this.fieldActions?.(path, literal));
  }

  /**
   * Renders an object or an array, whose members are created when it is first expanded.
   * @param {number} start
   * @param {string[]} path
   * @param {import("../lib/dom.js").Child} label
   */
  container(start, path, label) {
    const children = [...members(this.json, start)];
    let rendered = 0;
    const renderMore = () => {
      for (const child of children.slice(rendered, rendered + MEMBERS_PER_STEP)) {
        more.before(this.node(child, [...path, child.name ?? String(rendered)]));
        rendered += 1;
      }
      more.textContent = `Show more (${formatNumber(children.length - rendered)} left)`;
      if (rendered === children.length) more.remove();
    };
    const more = h("button", { type: "button", class: "small", onclick: renderMore });
    const isSmall = children.length <= EXPANDED_MAX.members && path.length < EXPANDED_MAX.depth;
    const open = path.length === 0 || (isSmall && this.nodeCount < EXPANDED_MAX.nodes);
    const size = this.json[start] === "[" ? `[${children.length}]` : `{${children.length}}`;
    const summary = h("summary", null, label, h("span", { class: "muted" }, size));
    const details = h("details", { class: "json", open, ontoggle: () => rendered === 0 && renderMore() }, summary, more);
    if (open) renderMore();
    return details;
  }
}

/**
 * Elements from text. Nothing here takes markup, so what users write into records and names is only ever text.
 * @module
 */

/** @typedef {Node | string | number | null | undefined | false} Child */
/** @typedef {Record<string, unknown>} Props */

const SVG = "http://www.w3.org/2000/svg";

/** Control characters, and those that turn the direction of text around: they would hide or disguise what is there. */
// eslint-disable-next-line no-control-regex -- those are the ones to be shown
const HIDDEN = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u200b-\u200f\u202a-\u202e\u2060-\u2069\ufeff]/g;

/**
 * Text in which everything can be seen.
 * @param {string} text
 */
export function visible(text) {
  return text.replace(HIDDEN, (char) => `\\u{${char.charCodeAt(0).toString(16)}}`);
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Props | null} props
 * @param {(Child | Child[])[]} children
 */
function fill(element, props, children) {
  for (const [name, value] of Object.entries(props ?? {})) {
    if (value === undefined || value === null || value === false) continue;
    if (name.startsWith("on")) {
      Object.assign(element, { [name]: value });
    } else {
      element.setAttribute(name, value === true ? "" : visible(String(value)));
    }
  }
  for (const child of children.flat()) {
    if (child === undefined || child === null || child === false) continue;
    element.append(child instanceof Node ? child : visible(String(child)));
  }
  return element;
}

/**
 * An element. Properties that begin with `on` are handlers, all others attributes.
 * @template {keyof HTMLElementTagNameMap} K
 * @param {K} tag
 * @param {Props | null} [props]
 * @param {(Child | Child[])[]} children
 */
export function h(tag, props = null, ...children) {
  return fill(document.createElement(tag), props, children);
}

/**
 * The same of a drawing.
 * @param {string} tag
 * @param {Props | null} [props]
 * @param {(Child | Child[])[]} children
 */
export function svg(tag, props = null, ...children) {
  return fill(document.createElementNS(SVG, tag), props, children);
}

const HANDLERS = /** @type {const} */ (["onclick", "oninput", "onchange", "onsubmit", "ontoggle"]);

/**
 * Makes an element like another one, and changes only what differs: focus, selection, scrolling and whatever is folded
 * out stay.
 * @param {Element} present
 * @param {Element} wanted
 */
export function morph(present, wanted) {
  for (const { name } of [...present.attributes]) {
    // Whoever folds something out wants to keep it so; and where a row lies its list knows.
    const stays = name === "style" || (name === "open" && present.tagName === "DETAILS");
    if (!wanted.hasAttribute(name) && !stays) present.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (present.getAttribute(name) !== value) present.setAttribute(name, value);
  }
  if (present instanceof HTMLElement && wanted instanceof HTMLElement) {
    Object.assign(present, Object.fromEntries(HANDLERS.map((handler) => [handler, wanted[handler]])));
  }
  morphChildren(present, [...wanted.childNodes]);
}

/**
 * @param {Element} present
 * @param {Node[]} next
 */
function morphChildren(present, next) {
  const old = [...present.childNodes];
  next.forEach((child, at) => {
    const before = old[at];
    if (!before) {
      present.append(child);
    } else if (before instanceof Element && child instanceof Element && isSame(before, child)) {
      if (before !== child) morph(before, child);
    } else if (before instanceof Text && child instanceof Text) {
      if (before.data !== child.data) before.data = child.data;
    } else {
      before.replaceWith(child);
    }
  });
  for (const child of old.slice(next.length)) child.remove();
}

/**
 * Whether one element can become the other.
 * @param {Element} one
 * @param {Element} other
 */
function isSame(one, other) {
  return one.tagName === other.tagName && one.getAttribute("data-key") === other.getAttribute("data-key");
}

/**
 * Shows other content in an element.
 * @param {Element} parent
 * @param {(Child | Child[])[]} children
 */
export function show(parent, ...children) {
  morphChildren(parent, [...fill(h("div"), null, children).childNodes]);
}
